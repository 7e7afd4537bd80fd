package store

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/iotest"
)

func noise(size int) []byte {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

func TestGoogleCloudStorage(t *testing.T) {
	transport := confinedTo(t, httptest.NewTLSServer(newMockS3()), "storage.googleapis.com:443", "backups.storage.googleapis.com:443")
	b := openBucket(t, "s3://backups?endpoint=https://storage.googleapis.com", staticKeys, transport)
	for _, size := range []struct{ actual, declared int }{{9, -1}, {partBytes, -1}, {partBytes + 9, -1}, {9, 9}} {
		want := noise(size.actual)
		check(t, b.Put(t.Context(), "a", bytes.NewReader(want), int64(size.declared)))
		if got, err := fetch(t.Context(), b, "a"); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%+v: read %d bytes: %v", size, len(got), err)
		}
		if names, err := b.List(t.Context(), ""); err != nil || !slices.Equal(names, []string{"a"}) {
			t.Errorf("listed %q: %v", names, err)
		}
		check(t, b.Delete(t.Context(), "a"))
	}
	check(t, b.Delete(t.Context(), "a")) // unlike S3, Google responds with 404
}

func TestFailedUploadIsAborted(t *testing.T) {
	s3 := newMockS3()
	server := httptest.NewTLSServer(s3)
	b := openBucket(t, "s3://backups?region=r&endpoint="+server.URL, staticKeys, confinedTo(t, server))
	err := b.Put(t.Context(), "a", io.MultiReader(bytes.NewReader(noise(9)), iotest.ErrReader(io.ErrUnexpectedEOF)), -1)
	server.Close()
	if err == nil || len(s3.objects) > 0 || s3.parts != nil {
		t.Errorf("%d objects, parts %v: %v", len(s3.objects), s3.parts, err)
	}
}
