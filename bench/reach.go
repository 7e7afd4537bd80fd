package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// serverWait is how long the benchmark waits for a server that is still starting.
const serverWait = 10 * time.Second

// awaitServer fails if every endpoint keeps refusing connections. etcd's client would retry forever.
func awaitServer(ctx context.Context, endpoints []string) error {
	ctx, cancel := context.WithTimeout(ctx, serverWait)
	defer cancel()
	for !slices.ContainsFunc(endpoints, mayServe) {
		if !timing.Sleep(ctx, 100*time.Millisecond) {
			return fmt.Errorf("no server listens at %s; start `latchkey dev`, or pass -endpoints", strings.Join(endpoints, ","))
		}
	}
	return nil
}

// mayServe is false only after a refusal. It leaves other errors, and endpoints that are not host:port, to the clients.
func mayServe(endpoint string) bool {
	conn, err := net.DialTimeout("tcp", endpoint, time.Second)
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return !errors.Is(err, syscall.ECONNREFUSED)
}
