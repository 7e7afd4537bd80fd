package peer

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
)

// trickle reads 1,000 bytes per second.
type trickle struct{ net.Conn }

func (c trickle) Read(b []byte) (int, error) {
	time.Sleep(time.Second)
	return c.Conn.Read(b[:min(len(b), 1000)])
}

func TestSlowMessageArrivesAndSilenceIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		m := New(Config{Timeout: 5 * time.Second, Log: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))})
		defer m.Close()
		near, far := net.Pipe()
		defer near.Close()
		go m.stream(far, 1).send(make([]byte, 100_000))
		got := 0
		err := (&inbound{m.stream(trickle{near}, 2)}).receive(t.Context(), func(b []byte) error {
			got += len(b)
			return nil
		})
		if got != 100_000 {
			t.Errorf("received %d bytes: %v", got, err)
		}
		m.logEnd(route{2, "data"}, carriesMessages, "inbound", err)
		if !strings.Contains(log.String(), errSilent.Error()) || !strings.Contains(log.String(), "level=DEBUG") {
			t.Errorf("log: %q", log.String())
		}
	})
}

func TestSlowResponseArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(Config{Timeout: 5 * time.Second})
		defer m.Close()
		near, far := net.Pipe()
		defer near.Close()
		go m.stream(far, 1).send(make([]byte, 100_000))
		ch := &channel{stream: m.stream(trickle{near}, 2), life: lifetime.New(t.Context())}
		defer ch.life.Stop()
		ch.watchSilence()
		if _, err := ch.receive(); err != nil || ch.life.Context().Err() != nil {
			t.Errorf("receive: %v; stream: %v", err, context.Cause(ch.life.Context()))
		}
		<-ch.life.Context().Done() // silence still ends the stream
	})
}
