package kube

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// serve returns a client of an API that has these objects, and the record of its writes. The API rejects evictions.
func serve(t *testing.T, set *statefulSet, pods []*pod) (*Client, *strings.Builder) {
	t.Helper()
	objects := fields{
		"/apis/apps/v1/namespaces/ns/statefulsets/db": set,
		"/api/v1/namespaces/ns/pods":                  fields{"items": pods},
		"/api/v1/nodes/machine":                       fields{"metadata": fields{"labels": fields{"topology.kubernetes.io/zone": "a"}}},
	}
	var writes strings.Builder
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer secret":
			w.WriteHeader(http.StatusUnauthorized)
		case r.Method != http.MethodGet:
			body, _ := io.ReadAll(r.Body)
			fmt.Fprintf(&writes, "%s %s %s", r.Method, filepath.Base(r.URL.Path), body)
			if r.Method == http.MethodPost {
				http.Error(w, `{"message":"no budget"}`, http.StatusTooManyRequests)
			}
		case objects[r.URL.Path] == nil:
			http.NotFound(w, r)
		default:
			json.NewEncoder(w).Encode(objects[r.URL.Path])
		}
	}))
	t.Cleanup(server.Close)
	dir, ca := t.TempDir(), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	for name, content := range map[string]string{"token": "secret\n", "namespace": "ns", "ca.crt": string(ca)} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	host, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	c, err := NewClient([]string{"KUBERNETES_SERVICE_HOST=" + host, "KUBERNETES_SERVICE_PORT=" + port}, dir)
	if err != nil {
		t.Fatal(err)
	}
	return c, &writes
}

func TestUpdaterStep(t *testing.T) {
	const unchanged = `{"preconditions":{"resourceVersion":"7","uid":"u"}}`
	for _, test := range []struct {
		pods, digest, write string
		generation          int64
		complete, rejected  bool
	}{
		{pods: "new", complete: true},
		{pods: "new", digest: "other"},
		{pods: "old", digest: "other"},
		{pods: "old", generation: 1},
		{pods: "unready", write: "DELETE db-0 " + unchanged},
		{pods: "old", rejected: true, write: `POST eviction {"apiVersion":"policy/v1","deleteOptions":` + unchanged + `,"kind":"Eviction","metadata":{"name":"db-0"}}`},
	} {
		set, pods := fixture(test.pods)
		set.Metadata.Generation = test.generation
		c, writes := serve(t, set, pods)
		_, complete, err := (&Updater{Client: c, Name: "db", Digest: test.digest}).step(t.Context())
		if complete != test.complete || writes.String() != test.write || (err != nil) != test.rejected || err != nil && !strings.Contains(err.Error(), "no budget") {
			t.Errorf("%+v: complete: %v, write: %s, error: %v", test, complete, writes, err)
		}
	}
}

// The Latchkey cluster is down in every case.
func TestPrepareUpgrade(t *testing.T) {
	for _, test := range []struct {
		name       string
		from, to   int
		scales, ok bool
	}{
		{"absent", 0, 3, false, true},
		{"db", 3, 3, true, true},
		{"db", 0, 3, true, true},
		{"db", 3, 1, true, false},
		{"db", 3, 5, true, false},
	} {
		set, _ := fixture("")
		set.Spec.Replicas = test.from
		c, writes := serve(t, set, nil)
		scaled := false
		err := c.Prepare(t.Context(), Upgrade{Name: test.name, Replicas: test.to, Log: slog.New(slog.DiscardHandler), Scale: func(_ context.Context, from int) error {
			scaled = from == test.from
			return errors.New("down")
		}})
		if scaled != test.scales || (err == nil) != test.ok || writes.Len() > 0 {
			t.Errorf("%+v: scaled: %v, write: %s, error: %v", test, scaled, writes, err)
		}
	}
}

func TestZoneOfNode(t *testing.T) {
	c, _ := serve(t, nil, nil)
	if zone, err := c.Zone(t.Context(), "machine"); zone != "a" || err != nil {
		t.Errorf("zone %q, error %v", zone, err)
	}
	if _, err := c.Zone(t.Context(), "absent"); !errors.Is(err, errNotFound) {
		t.Errorf("an absent node: %v", err)
	}
}
