package lockcmd

import (
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// renewedField is the field number of Command.Renewed.
const renewedField = 9

// Session returns the lease that the command asks to renew, or 0. Only a command that creates one entry can ask.
func (c *Command) Session() int64 {
	if !c.GetRenew() || c.GetModRevision() != 0 || len(c.GetOps()) != 1 {
		return 0
	}
	return c.GetOps()[0].GetLease()
}

// WithRenewed returns a copy of an encoded command in which Renewed is incarnation. That overrides any earlier value.
func WithRenewed(payload []byte, incarnation uint64) []byte {
	field := protowire.AppendTag(make([]byte, 0, 1+binary.MaxVarintLen64), renewedField, protowire.VarintType)
	return slices.Concat(payload, protowire.AppendVarint(field, incarnation))
}
