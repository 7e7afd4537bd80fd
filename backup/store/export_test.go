package store

import (
	"context"
	"io"
	"net/http"
	"testing"
)

// These helpers serve the tests that import the scheduler.
var (
	Saved       = saved
	ServeObject = serveObject
)

// direct uploads to the mock without a request.
type direct struct {
	Store
	s3 *mockS3
}

func (d direct) Put(_ context.Context, name string, r io.Reader, _ int64) error {
	content, err := io.ReadAll(r)
	d.s3.mu.Lock()
	defer d.s3.mu.Unlock()
	d.s3.objects[name] = content
	return err
}

// BehindProxy returns a bucket with some objects, whose region is unknown. All requests but uploads go to proxy.
func BehindProxy(t *testing.T, objects map[string][]byte, proxy func(http.ResponseWriter, *http.Request, http.Handler)) Store {
	t.Helper()
	s3 := &mockS3{objects: objects, region: "r"}
	transport := inMemory(t, func(w http.ResponseWriter, r *http.Request) { proxy(w, r, s3) })
	return direct{openBucket(t, "s3://backups?endpoint=http://127.0.0.1:1", staticKeys, transport), s3}
}
