package api

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// messageStream is the part of gRPC's transport stream that reads a message's length apart from its body. gRPC
// does not promise these methods, so TestRequestWaitsUnread checks that they are there.
type messageStream interface {
	ReadMessageHeader(header []byte) error
	Read(n int) (mem.BufferSlice, error)
	RecvCompress() string
}

// uncompressedStream returns the transport stream of a call, if its messages can be read directly.
func uncompressedStream(ctx context.Context) (messageStream, bool) {
	s, ok := grpc.ServerTransportStreamFromContext(ctx).(messageStream)
	return s, ok && s.RecvCompress() == ""
}

// receive reads the request of a unary call once there is memory for it. Until then flow control keeps all but
// 64 KiB of it at the client.
func (c *budgetedCall) receive(into any, decode func(any) error) error {
	if grpc.ServerTransportStreamFromContext(c) == nil { // inProcess passes a decoded request
		if err := decode(into); err != nil {
			return err
		}
		return c.reserveRequest(int64(messageSize(into)))
	}
	s, ok := uncompressedStream(c)
	if !ok {
		var raw rawMessage
		err := decode(&raw)
		defer raw.Free()
		if err == nil {
			err = c.reserveRequest(int64(raw.Len()))
		}
		if err != nil {
			return err
		}
		return c.decode(raw.BufferSlice, into)
	}
	var header [5]byte // a compression flag and the length
	if err := s.ReadMessageHeader(header[:]); err != nil || header[0] != 0 {
		return c.unreadable(err)
	}
	size := int64(binary.BigEndian.Uint32(header[1:]))
	if most := int64(c.l.config.maxMessage()); size > most {
		return apierr.MessageTooLarge(size, most)
	}
	if err := c.reserveRequest(size); err != nil {
		return err
	}
	data, err := c.readOnlyMessage(s, size, header[:])
	if err != nil {
		return err
	}
	defer data.Free()
	return c.decode(data, into)
}

// readOnlyMessage reads the body of a message, which must be the last. header is scratch space.
func (c *budgetedCall) readOnlyMessage(s messageStream, size int64, header []byte) (mem.BufferSlice, error) {
	if c.size > 0 {
		end := c.conn.Transfer(c.l.config.Budgets.Requests, size, func() {})
		defer end()
	}
	data, err := s.Read(int(size))
	if err != nil {
		return nil, c.unreadable(err)
	}
	if err := s.ReadMessageHeader(header); !errors.Is(err, io.EOF) {
		data.Free()
		return nil, c.unreadable(err)
	}
	return data, nil
}

// bytesPerElement is about the memory of a decoded comparison or operation.
const bytesPerElement = 192

// decode decodes the request once there is memory for its elements. A refused request stays empty, and fails in serve,
// so that the interceptors record its error.
func (c *budgetedCall) decode(data mem.BufferSlice, into any) error {
	refusal, err := c.l.codec.decode(data, into, func(elements int) (err error) {
		c.elements, err = c.l.elements.Acquire(c, int64(elements)*bytesPerElement)
		return err
	})
	if err != nil {
		return apierr.Undecodable(err)
	}
	c.refusal = refusal
	return nil
}

func (c *budgetedCall) reserveRequest(size int64) (err error) {
	if size <= budget.FreeBytes {
		return nil
	}
	c.size = size
	if c.exchange == nil || c.exchange.release == nil {
		c.request, err = c.l.config.Budgets.Requests.Acquire(c, size)
	}
	return apierr.Status(err)
}

// unreadable returns the error of a call that did not deliver exactly one message. err may be nil.
func (c *budgetedCall) unreadable(err error) error {
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = apierr.ErrNotOneMessage
	}
	return cmp.Or(c.Err(), err)
}
