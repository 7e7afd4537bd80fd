package backup

import "hash/crc32"

// A backup is the magic, the revision, then records of a letter, a length and a body, the last
// of which is the end, whose body is the CRC-32C of all before it. Numbers are unsigned varints,
// the checksum is big-endian.
const (
	magicName = "latchkey backup "
	magic     = magicName + Version + "\n"
)

// Version is the format of new backups. A reader skips records with unknown letters.
const Version = "2"

// FirstVersion is the format without tenant quotas, which is only read.
const FirstVersion = "1"

const (
	letterBump    byte = 'b'
	letterVersion byte = 'v'
	letterQuota   byte = 'q'
	letterLayout  byte = 's'
	letterPartial byte = 'p'
	letterLease   byte = 'l'
	letterAuth    byte = 'a'
	letterRole    byte = 'r'
	letterUser    byte = 'u'
	letterKey     byte = 'k'
	letterEnd     byte = 'e'
)

// Align is the multiple to which zeros pad a backup's length, not counting the SHA-256 that follows. etcd's clients treat
// any other length as a broken transfer.
const Align = 512

var castagnoli = crc32.MakeTable(crc32.Castagnoli)
