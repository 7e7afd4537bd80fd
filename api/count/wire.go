package count

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Wire checks the protobuf encoding of a message of m's type. It returns the number of elements if there are more than Few,
// and otherwise 0.
func Wire(data []byte, m proto.Message, maxTxnOps int) (int, error) {
	if len(data) <= 2*Few { // an element has a tag and a length
		return 0, nil
	}
	n, err := elements(&wireSource{data}, m.ProtoReflect().Descriptor(), maxTxnOps)
	if n <= Few {
		n = 0
	}
	return n, err
}

// wireSource reads protobuf's binary format.
type wireSource struct{ current []byte }

func (s *wireSource) fields(d protoreflect.MessageDescriptor, visit func(protoreflect.FieldDescriptor, bool) error) error {
	for rest := s.current; len(rest) > 0; {
		number, kind, tagSize := protowire.ConsumeTag(rest)
		if tagSize < 0 {
			return errMalformed
		}
		value := rest[tagSize:]
		size := protowire.ConsumeFieldValue(number, kind, value)
		if size < 0 {
			return errMalformed
		}
		rest = value[size:]
		if f := d.Fields().ByNumber(number); kind == protowire.BytesType && counted(f) {
			s.current, _ = protowire.ConsumeBytes(value)
			if err := visit(f, len(s.current) > 0); err != nil {
				return err
			}
		}
	}
	return nil
}
