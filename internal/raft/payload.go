package raft

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/fastpb"
)

// Unknown protobuf fields are stripped before a request is proposed: they come from a newer client, and etcd ignores
// them too. So an unknown field in the log was written by a newer node that acts on it, and must not be ignored.

// EncodeRequest returns the payload of a command that is one of etcd's messages.
func EncodeRequest(m proto.Message) ([]byte, error) {
	if payload, ok := fastpb.Marshal(m); ok {
		return payload, nil
	}
	if hasUnknown(m.ProtoReflect()) {
		m = proto.Clone(m)
		dropUnknown(m.ProtoReflect())
	}
	payload, err := proto.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode command: %w", err)
	}
	return payload, nil
}

// DecodeRequest decodes the result of EncodeRequest into m. It returns keys.ErrNewer if there are unknown fields.
// Searching for them costs as much as decoding, so it is skipped if the known fields account for the payload's length.
func DecodeRequest(payload []byte, m proto.Message) error {
	if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(payload, m); err != nil {
		return fmt.Errorf("decode command: %w", err)
	}
	if proto.Size(m) == len(payload) {
		return nil
	}
	if err := proto.Unmarshal(payload, m); err != nil {
		return fmt.Errorf("decode command: %w", err)
	}
	if hasUnknown(m.ProtoReflect()) {
		return fmt.Errorf("decode command: fields of %s: %w", m.ProtoReflect().Descriptor().Name(), keys.ErrNewer)
	}
	return nil
}

func hasUnknown(m protoreflect.Message) bool {
	found := len(m.GetUnknown()) > 0
	eachMessage(m, func(inner protoreflect.Message) bool {
		found = found || hasUnknown(inner)
		return !found
	})
	return found
}

func dropUnknown(m protoreflect.Message) {
	m.SetUnknown(nil)
	eachMessage(m, func(inner protoreflect.Message) bool {
		dropUnknown(inner)
		return true
	})
}

// eachMessage calls fn for the messages in fields of m, for as long as it returns true.
// etcd's requests have no maps of messages.
func eachMessage(m protoreflect.Message, fn func(protoreflect.Message) bool) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		switch {
		case field.Message() == nil || field.IsMap() || !m.Has(field):
		case field.IsList():
			for j, list := 0, m.Get(field).List(); j < list.Len(); j++ {
				if !fn(list.Get(j).Message()) {
					return
				}
			}
		case !fn(m.Get(field).Message()):
			return
		}
	}
}
