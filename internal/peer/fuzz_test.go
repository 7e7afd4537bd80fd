package peer

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"log/slog"
	"net"
	"slices"
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
)

// recordedConn reads fixed bytes and discards writes.
type recordedConn struct {
	net.Conn
	in *bytes.Reader
}

func (c recordedConn) Read(b []byte) (int, error) { return c.in.Read(b) }
func (recordedConn) Write(b []byte) (int, error)  { return len(b), nil }

// Arbitrary bytes pass no handshake, and parse as frames and records within their own bounds.
func FuzzReceive(f *testing.F) {
	framed := func(b []byte) []byte { return append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...) }
	f.Add(framed(appendRecord(appendRecord(nil, opCall, 1, []byte("request")), opPing, 2, nil)))
	f.Add(slices.Concat(framed([]byte(`{"protocol":2,"node":2,"to":1,"nonce":"AA=="}`)),
		framed([]byte(`{"node":2,"purpose":"calls"}`)), make([]byte, sha256.Size)))
	m := New(Config{
		Secret: []byte("secret"), Node: 1, ClusterID: func() uint64 { return 1 }, Admit: func(Hello) error { return nil },
		MaxFrame: 1 << 20, Timeout: testTimeout, Log: slog.New(slog.DiscardHandler),
	})
	f.Cleanup(m.Close)
	f.Fuzz(func(t *testing.T, input []byte) {
		fuzztest.BoundAllocation(t, len(input))
		if _, err := m.answer(t.Context(), recordedConn{in: bytes.NewReader(append([]byte(preface), input...))}); err == nil {
			t.Error("a caller without the secret was admitted")
		}
		if m.call(recordedConn{in: bytes.NewReader(input)}, greeting{To: 2, Purpose: carriesCalls}) == nil {
			t.Error("a server without the secret was trusted")
		}
		s := m.stream(recordedConn{in: bytes.NewReader(input)}, 2)
		for message, err := s.receive(); err == nil; message, err = s.receive() {
			left := len(message)
			_ = eachRecord(message, func(_ byte, _ uint64, body []byte) error {
				if left -= len(body); left < 0 {
					t.Error("the records are longer than their message")
				}
				return nil
			})
		}
	})
}
