package count

import (
	"bytes"
	"cmp"
	"encoding/json"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// JSON checks the JSON encoding of a message of m's type.
func JSON(text []byte, m proto.Message, maxTxnOps int) error {
	if surelyFew(text) {
		return nil
	}
	_, err := elements(newJSONSource(text), m.ProtoReflect().Descriptor(), maxTxnOps)
	return err
}

// TooManyItems reports whether a JSON array has more than Few elements, or an object more than Few members.
func TooManyItems(text []byte) bool {
	if surelyFew(text) {
		return false
	}
	s := newJSONSource(text)
	opening, _ := s.in.Token() // nil after an error
	for n := 0; n <= Few; n++ {
		if opening == json.Delim('{') {
			_, _ = s.in.Token() // the member's name; after an error, skip fails too
		}
		if !s.in.More() || s.skip() != nil {
			return false
		}
	}
	return true
}

// surelyFew uses the fact that each element follows a bracket or a comma.
func surelyFew(text []byte) bool {
	return len(text) < Few || bytes.Count(text, []byte{','})+bytes.Count(text, []byte{'['}) < Few
}

// jsonSource reads protobuf's JSON format.
type jsonSource struct {
	text []byte
	in   *json.Decoder
}

func newJSONSource(text []byte) *jsonSource {
	return &jsonSource{text: text, in: json.NewDecoder(bytes.NewReader(text))}
}

func (s *jsonSource) fields(d protoreflect.MessageDescriptor, visit func(protoreflect.FieldDescriptor, bool) error) error {
	return s.items('{', func() error {
		token, _ := s.in.Token()
		name, ok := token.(string)
		if !ok {
			return errMalformed
		}
		f := cmp.Or(d.Fields().ByJSONName(name), d.Fields().ByTextName(name))
		if !counted(f) || bytes.HasPrefix(s.ahead(), []byte("null")) {
			return s.skip()
		}
		value := func() error {
			before := s.in.InputOffset()
			err := visit(f, !bytes.HasPrefix(s.ahead(), []byte(`""`)))
			if err == nil && s.in.InputOffset() == before {
				return s.skip()
			}
			return err
		}
		if f.IsList() {
			return s.items('[', value)
		}
		return value()
	})
}

// items reads an object or array. item must consume one member or element.
func (s *jsonSource) items(opening json.Delim, item func() error) error {
	if token, _ := s.in.Token(); token != opening {
		return errMalformed
	}
	for s.in.More() {
		if err := item(); err != nil {
			return err
		}
	}
	if _, err := s.in.Token(); err != nil {
		return errMalformed
	}
	return nil
}

// ahead returns the text from the next value on.
func (s *jsonSource) ahead() []byte { return bytes.TrimLeft(s.text[s.in.InputOffset():], " \t\r\n:,") }

// skip consumes the next value.
func (s *jsonSource) skip() error {
	if s.in.Decode(&ignored{}) != nil {
		return errMalformed
	}
	return nil
}

// ignored accepts any JSON value.
type ignored struct{}

// UnmarshalJSON does nothing.
func (*ignored) UnmarshalJSON([]byte) error { return nil }
