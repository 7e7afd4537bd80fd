package backup

import "hash/crc32"

// A backup is the magic, the revision, then records of a letter, a length and a body, the last
// of which is the end, whose body is the CRC-32C of all before it. Numbers are unsigned varints,
// the checksum is big-endian.
const magicName = "latchkey backup "

// The formats of backups. A reader skips records with unknown letters.
const (
	// FirstVersion has no tenant quotas, and is only read.
	FirstVersion = "1"
	// Version is the format of new backups, unless they need LongWaitVersion. Release 1.3 can thus read
	// the backups of a cluster that can still be rolled back to it.
	Version = "2"
	// LongWaitVersion adds the long-wait thresholds of tenant quotas.
	LongWaitVersion = "3"
)

// magic returns the first line of a format. All have the same length.
func magic(version string) []byte { return []byte(magicName + version + "\n") }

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
