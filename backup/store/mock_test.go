package store

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

var staticKeys = []string{"AWS_ACCESS_KEY_ID=static", "AWS_SECRET_ACCESS_KEY=hunter2"}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// mockS3 is one bucket with at most one multipart upload.
type mockS3 struct {
	mu      sync.Mutex
	objects map[string][]byte
	// region is empty if clients must not look it up.
	region string
	// parts are indexed by number and ETag.
	parts map[string][]byte
}

func newMockS3() *mockS3 { return &mockS3{objects: make(map[string][]byte)} }

func serveObject(w http.ResponseWriter, r *http.Request, content []byte) {
	w.Header().Set("ETag", fmt.Sprintf(`"%x"`, md5.Sum(content)))
	http.ServeContent(w, r, "", time.Unix(1, 0), bytes.NewReader(content))
}

func serveError(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%[1]s</Message></Error>", code)
}

func (m *mockS3) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.mu.Lock()
	defer m.mu.Unlock()
	body, _ := io.ReadAll(r.Body)
	name, query, sum := path.Base(r.URL.Path), r.URL.Query(), md5.Sum(body)
	switch put := r.Method == http.MethodPut; {
	case (put || r.Method == http.MethodPost) && r.Header.Get("Content-Length") == "":
		serveError(w, http.StatusLengthRequired, "MissingContentLength")
	case put && r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]):
		serveError(w, http.StatusBadRequest, "BadDigest")
	case query.Has("location") && m.region != "":
		fmt.Fprintf(w, "<LocationConstraint>%s</LocationConstraint>", m.region)
	case query.Has("location"):
		serveError(w, http.StatusBadRequest, "UnexpectedRegionLookup")
	case query.Has("list-type"):
		fmt.Fprint(w, "<ListBucketResult>")
		for name, content := range m.objects {
			if strings.HasPrefix(name, query.Get("prefix")) {
				fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size></Contents>", name, len(content))
			}
		}
		fmt.Fprint(w, "</ListBucketResult>")
	case query.Has("uploads"):
		m.parts = make(map[string][]byte)
		fmt.Fprint(w, "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>")
	case query.Has("partNumber"):
		m.parts[fmt.Sprintf("%s%x", query.Get("partNumber"), sum)] = body
		w.Header().Set("ETag", fmt.Sprintf(`"%x"`, sum))
	case r.Method == http.MethodPost:
		var upload struct {
			Part []struct{ PartNumber, ETag string }
		}
		xml.Unmarshal(body, &upload)
		for _, p := range upload.Part {
			m.objects[name] = append(m.objects[name], m.parts[p.PartNumber+p.ETag]...)
		}
		fmt.Fprint(w, "<CompleteMultipartUploadResult><Bucket>backups</Bucket></CompleteMultipartUploadResult>")
	case query.Has("uploadId"):
		m.parts = nil
		w.WriteHeader(http.StatusNoContent)
	case put:
		m.objects[name] = body
		w.Header().Set("ETag", fmt.Sprintf(`"%x"`, sum))
	case m.objects[name] == nil:
		serveError(w, http.StatusNotFound, "NoSuchKey")
	case r.Method == http.MethodDelete:
		delete(m.objects, name)
		w.WriteHeader(http.StatusNoContent)
	default:
		serveObject(w, r, m.objects[name])
	}
}

// confinedTo returns a transport that connects only to a mock, under its own address or an alias.
func confinedTo(t *testing.T, mock *httptest.Server, aliases ...string) *http.Transport {
	t.Helper()
	t.Cleanup(mock.Close)
	own := mock.Listener.Addr().String()
	transport := &http.Transport{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr != own && !slices.Contains(aliases, addr) {
			t.Errorf("refused to dial %s", addr)
			return nil, net.ErrClosed
		}
		return new(net.Dialer).DialContext(ctx, network, own)
	}}
	if mock.TLS != nil {
		transport.TLSClientConfig = mock.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
		transport.TLSClientConfig.ServerName = "127.0.0.1"
	}
	return transport
}

func openBucket(t *testing.T, url string, environ []string, transport *http.Transport) *bucket {
	t.Helper()
	at, err := backup.ParseLocation(url)
	check(t, err)
	b, err := newBucket(at, environ, transport)
	check(t, err)
	return b
}

func fetch(ctx context.Context, s Store, name string) ([]byte, error) {
	r, _, err := s.Get(ctx, name)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}
