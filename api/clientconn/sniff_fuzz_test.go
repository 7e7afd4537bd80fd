package clientconn

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"testing"
	"testing/iotest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
)

// deafConn discards what the sniffer sends.
type deafConn struct{ net.Conn }

func (deafConn) Write(p []byte) (int, error) { return len(p), nil }
func (deafConn) SetDeadline(time.Time) error { return nil }

// withoutFrames returns the complete frames of a connection, except those that drop selects.
func withoutFrames(frames []byte, drop func(frame []byte) bool) (kept []byte) {
	for len(frames) >= frameHead {
		length, _ := parseHead(frames)
		if len(frames) < frameHead+length {
			break
		}
		if frame := frames[:frameHead+length]; !drop(frame) {
			kept = append(kept, frame...)
		}
		frames = frames[frameHead+length:]
	}
	return kept
}

// FuzzSniff checks that the server behind the sniffer gets every frame but the pings, and that both filters drop exactly one acknowledgement.
func FuzzSniff(f *testing.F) {
	for _, contentType := range []string{"application/grpc", "application/json"} {
		var frames, block bytes.Buffer
		hpack.NewEncoder(&block).WriteField(hpack.HeaderField{Name: "content-type", Value: contentType})
		framer := http2.NewFramer(&frames, nil)
		framer.WriteSettings()
		framer.WritePing(false, [8]byte{1})
		framer.WriteSettingsAck()
		framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes()[:3]})
		framer.WriteContinuation(1, true, block.Bytes()[3:])
		framer.WriteSettingsAck()
		framer.WriteData(1, true, []byte("body"))
		f.Add(frames.Bytes())
	}
	f.Fuzz(func(t *testing.T, frames []byte) {
		fuzztest.BoundAllocation(t, len(frames))
		s := &sniffer{conn: deafConn{}, config: &ForkConfig{}, from: bufio.NewReader(bytes.NewReader(append([]byte(http2.ClientPreface), frames...)))}
		if _, err := s.firstIsGRPC(); err == nil {
			replay, _ := io.ReadAll(io.MultiReader(&s.seen, s.from))
			isPing := func(frame []byte) bool { return http2.FrameType(frame[3]) == http2.FramePing }
			if rest, ok := bytes.CutPrefix(replay, []byte(http2.ClientPreface)); !ok || !bytes.Equal(withoutFrames(rest, isPing), withoutFrames(frames, isPing)) {
				t.Fatalf("replayed %x", replay)
			}
		}

		whole, dropped := withoutFrames(frames, func([]byte) bool { return false }), false
		want := withoutFrames(whole, func(frame []byte) bool {
			_, ack := parseHead(frame)
			first := ack && !dropped
			dropped = dropped || ack
			return first
		})
		filtered, err := io.ReadAll(&ackFilter{from: iotest.HalfReader(bytes.NewReader(whole))})
		if err != nil || !bytes.Equal(filtered, want) {
			t.Errorf("ackFilter returned %x, %v; want %x", filtered, err, want)
		}
		var written bytes.Buffer
		dropper := &ackDropper{to: &written}
		dropper.Write(whole[:len(whole)/3])
		dropper.Write(whole[len(whole)/3:])
		if !bytes.Equal(written.Bytes(), want) {
			t.Errorf("ackDropper wrote %x, want %x", written.Bytes(), want)
		}
	})
}
