package clientconn

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
)

func TestSnifferKeepsOnlyLiveConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer server.Close()
		go func() {
			io.WriteString(client, http2.ClientPreface)
			framer := http2.NewFramer(client, client)
			framer.ReadFrame()
			framer.WriteSettings()
			framer.ReadFrame()
			for range 3 {
				framer.ReadFrame()
				framer.WritePing(true, [8]byte{})
			}
			io.Copy(io.Discard, client)
		}()
		began := time.Now()
		s := &sniffer{conn: server, from: bufio.NewReader(server), config: &ForkConfig{PingInterval: time.Hour, PingTimeout: time.Second}}
		if _, err := s.firstIsGRPC(); err == nil || time.Since(began) != 4*time.Hour+time.Second {
			t.Errorf("ended after %v: %v", time.Since(began), err)
		}
		if s.seen.Len() != len(http2.ClientPreface)+frameHead {
			t.Errorf("kept %q", s.seen.Bytes())
		}
	})
}

func TestAckDropperDropsOneAck(t *testing.T) {
	frames := func(acks int) []byte {
		var b bytes.Buffer
		framer := http2.NewFramer(&b, nil)
		framer.WriteSettings(http2.Setting{ID: http2.SettingMaxFrameSize, Val: frameBytes})
		for range acks {
			framer.WriteSettingsAck()
		}
		framer.WriteWindowUpdate(0, 1)
		return b.Bytes()
	}
	for size := range len(frames(2)) {
		var got bytes.Buffer
		w := &ackDropper{to: &got}
		for chunk := range slices.Chunk(frames(2), size+1) {
			w.Write(chunk)
		}
		if !bytes.Equal(got.Bytes(), frames(1)) {
			t.Errorf("in writes of %d bytes: %x", size+1, got.Bytes())
		}
	}
}
