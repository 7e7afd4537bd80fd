package main

import (
	"context"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"
)

func TestUnreadyShareFailsAtStartAndKeepsItsFile(t *testing.T) {
	t.Chdir(t.TempDir())
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for _, store := range []string{"client", "etcd", "grpc", "http"} {
		os.WriteFile("file", []byte("earlier"), 0o600)
		start := time.Now().Add(50 * time.Millisecond).Format(time.RFC3339Nano)
		err := run(ctx, append(strings.Fields(sharedLoad), "-store", store, "-endpoints", silent.Addr().String(), "-start", start), io.Discard)
		if err == nil || !strings.Contains(err.Error(), "after -start") || ctx.Err() != nil {
			t.Errorf("%s: %v; the test's context: %v", store, err, ctx.Err())
		}
		if text, _ := os.ReadFile("file"); string(text) != "earlier" {
			t.Errorf("%s left %q in the file", store, text)
		}
	}
}

func TestStrayArgumentsAreRejected(t *testing.T) {
	if _, err := parse(strings.Fields(sharedLoad+"merge s2.json"), io.Discard); err == nil {
		t.Error("parsed merge after flags")
	}
}

func TestMissingServerIsReported(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	endpoint := listener.Addr().String()
	listener.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := run(ctx, []string{"-endpoints", endpoint}, io.Discard); err == nil || !strings.Contains(err.Error(), "no server listens at "+endpoint) {
		t.Errorf("got %v", err)
	}
}
