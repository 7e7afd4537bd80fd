package store

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// pipes is an in-memory listener, which works in fake time.
type pipes chan net.Conn

func (p pipes) Accept() (net.Conn, error) {
	if c, ok := <-p; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}
func (p pipes) Close() error { close(p); return nil }
func (pipes) Addr() net.Addr { return &net.TCPAddr{} }

// scripted returns a bucket whose requests go to the handlers in turn. The last one repeats.
func scripted(t *testing.T, handlers ...http.HandlerFunc) *bucket {
	t.Helper()
	var requests atomic.Int32
	return openBucket(t, "s3://backups?region=r&endpoint=http://127.0.0.1:1", staticKeys, inMemory(t, func(w http.ResponseWriter, r *http.Request) {
		handlers[min(int(requests.Add(1)), len(handlers))-1](w, r)
	}))
}

// inMemory returns a transport that reaches only a handler.
func inMemory(t *testing.T, handler http.HandlerFunc) *http.Transport {
	t.Helper()
	server := &http.Server{Handler: handler}
	listener := make(pipes)
	go server.Serve(listener)
	t.Cleanup(func() {
		synctest.Wait()
		server.Close()
	})
	return &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			listener <- far
			return near, nil
		},
	}
}

func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
func cut(http.ResponseWriter, *http.Request)      { panic(http.ErrAbortHandler) }

// partly sends up to limit bytes of an object, and then calls fail. It drops some request and response headers.
func partly(content []byte, limit int, fail http.HandlerFunc, dropped ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		for _, name := range dropped {
			r.Header.Del(name)
		}
		whole := httptest.NewRecorder()
		serveObject(whole, r, content)
		maps.Copy(w.Header(), whole.Header())
		for _, name := range dropped {
			w.Header().Del(name)
		}
		w.WriteHeader(whole.Code)
		w.Write(whole.Body.Next(limit))
		if http.NewResponseController(w).Flush(); whole.Body.Len() > 0 {
			fail(w, r)
		}
	}
}

func failing(status int, code string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { serveError(w, status, code) }
}

func expectUnreadable(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, backup.ErrUnreadable) || errors.Is(err, backup.ErrDamaged) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want ErrUnreadable with %q", err, text)
	}
}

func TestDownload(t *testing.T) {
	type script = []http.HandlerFunc
	content, other := noise(1000), make([]byte, 1000)
	whole, tenth := partly(content, 1000, nil), partly(content, 100, cut)
	newVersion := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Amz-Version-Id", "2")
		whole(w, r)
	}
	for name, test := range map[string]struct {
		script script
		want   string
	}{
		"many cuts":           {script{tenth}, ""},
		"many stalls":         {script{partly(content, 100, hang)}, ""},
		"cut at the start":    {script{partly(content, 0, cut), whole}, ""},
		"late first response": {script{hang, whole}, ""},
		"brief outage":        {script{tenth, hang, cut, failing(503, "SlowDown"), failing(403, "AccessDenied"), whole}, ""},
		"no response":         {script{hang}, "no progress"},
		"lasting stall":       {script{tenth, partly(content, 0, hang)}, "byte 100 of 1000: no progress"},
		"lasting outage":      {script{tenth, failing(503, "SlowDown")}, "SlowDown"},
		"deleted":             {script{tenth, failing(404, "NoSuchKey")}, "deleted"},
		"replaced":            {script{tenth, partly(other, 1000, nil)}, "replaced"},
		"new version":         {script{tenth, newVersion}, "replaced"},
		"If-Match ignored":    {script{tenth, partly(other, 1000, nil, "If-Match")}, "replaced"},
		"Range ignored":       {script{tenth, partly(content, 1000, nil, "Range")}, "Range"},
		"no ETag":             {script{partly(content, 100, cut, "ETag")}, "ETag"},
		"no length":           {script{partly(content, 1000, nil, "Content-Length")}, "Content-Length"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				got, err := fetch(t.Context(), scripted(t, test.script...), "a")
				if test.want != "" {
					expectUnreadable(t, err, test.want)
				} else if err != nil || len(got) != len(content) {
					t.Errorf("read %d bytes: %v", len(got), err)
				}
				if !bytes.HasPrefix(content, got) || err != nil && time.Since(began) > giveUpAfter+reconnectAfter {
					t.Errorf("wrong bytes, or too late after %v", time.Since(began))
				}
			})
		})
	}
}

func TestSlowConsumerIsNoStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, err := scripted(t, partly(noise(1<<20), 1<<20, nil), hang).Get(t.Context(), "a")
		check(t, err)
		defer r.Close()
		time.Sleep(time.Hour)
		_, err = io.ReadAll(r)
		check(t, err)
	})
}

func TestDownloadEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := fetch(ctx, scripted(t, partly(noise(9), 1, hang)), "a")
		expectUnreadable(t, err, "byte 1 of 9: context deadline exceeded")
	})
}

func TestStalledListingTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if _, err := scripted(t, partly([]byte("<ListBucketResult>"), 9, hang)).List(t.Context(), ""); !errors.Is(err, errTimeout) {
			t.Error(err)
		}
	})
}
