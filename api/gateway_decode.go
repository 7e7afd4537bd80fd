package api

import (
	"encoding/json"
	"errors"
	"io"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/count"
	"github.com/latchkey-db/latchkey/internal/base/bounded"
)

// countingJSON is the gateway's marshaler. It counts a request's elements before it decodes them.
type countingJSON struct {
	json      runtime.Marshaler
	maxTxnOps int
}

// Unmarshal decodes a request. The gateway sends the text of its error with the code InvalidArgument.
func (c countingJSON) Unmarshal(text []byte, v any) error {
	if m, ok := v.(proto.Message); ok {
		if err := count.JSON(text, m, c.maxTxnOps); err != nil {
			return errors.New(status.Convert(apierr.LockStatus(err)).Message())
		}
	}
	if err := c.json.Unmarshal(text, v); err != nil {
		return errors.New(bounded.Excerpt(err.Error())) // it quotes the invalid value
	}
	return nil
}

// NewDecoder returns a decoder that passes each value of r to Unmarshal.
func (c countingJSON) NewDecoder(r io.Reader) runtime.Decoder {
	values := json.NewDecoder(r)
	return runtime.DecoderFunc(func(v any) error {
		var text json.RawMessage
		if err := values.Decode(&text); err != nil {
			return err
		}
		return c.Unmarshal(text, v)
	})
}

// Marshal encodes a response.
func (c countingJSON) Marshal(v any) ([]byte, error) { return c.json.Marshal(v) }

// NewEncoder returns an encoder of responses.
func (c countingJSON) NewEncoder(w io.Writer) runtime.Encoder { return c.json.NewEncoder(w) }

// ContentType returns the content type of a response.
func (c countingJSON) ContentType(v any) string { return c.json.ContentType(v) }
