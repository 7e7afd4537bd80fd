//go:build integration

package node

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/latchkey-db/latchkey/internal/test/freeport"
	"github.com/latchkey-db/latchkey/node/config"
)

// answers waits until a URL answers with a status, and returns the body.
func answers(t *testing.T, url string, want int) (body string) {
	t.Helper()
	client := http.Client{Timeout: 10 * time.Second}
	until(t, url+" to answer", func() bool {
		resp, err := client.Get(url)
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		check(t, err)
		body = string(b)
		return resp.StatusCode == want
	})
	return body
}

// A node that waits for the first quorum of its cluster says on the metrics port that it
// lives, and is not ready.
func TestProbesBeforeTheFirstQuorum(t *testing.T) {
	addrs, err := freeport.Addrs(5)
	check(t, err)
	clients, metrics := "http://"+addrs[3], "http://"+addrs[4]
	cfg, err := config.Parse([]string{
		"--name", "n0", "--data-dir", "/n0", "--initial-cluster", "n0=http://" + addrs[0] + ",n1=http://" + addrs[1] + ",n2=http://" + addrs[2],
		"--listen-peer-urls", "http://" + addrs[0], "--initial-advertise-peer-urls", "http://" + addrs[0],
		"--listen-client-urls", clients, "--advertise-client-urls", clients, "--listen-metrics-urls", metrics,
	}, nil)
	check(t, err)
	stop, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		_, err := Start(Options{Config: cfg, StateFS: vfs.NewMem(), RaftFS: raftvfs.NewMem(), Stop: stop, Log: slog.New(slog.DiscardHandler)})
		ended <- err
	}()
	if body := answers(t, metrics+"/livez?verbose", http.StatusOK); body != "[+]serializable_read ok\nok\n" {
		t.Errorf("/livez: %s", body)
	}
	answers(t, metrics+"/health?serializable=true", http.StatusOK)
	if body := answers(t, metrics+"/health", http.StatusServiceUnavailable); !strings.Contains(body, "RAFT NO LEADER") {
		t.Errorf("/health: %s", body)
	}
	if body := answers(t, metrics+"/readyz", http.StatusServiceUnavailable); !strings.Contains(body, "[-]linearizable_read failed: etcdserver: no leader") {
		t.Errorf("/readyz: %s", body)
	}
	if body := answers(t, metrics+"/metrics", http.StatusOK); !strings.Contains(body, "go_goroutines") {
		t.Error("/metrics has no goroutines")
	}
	close(stop)
	if err := <-ended; !errors.Is(err, ErrStopped) {
		t.Error(err)
	}
}

// A node that serves without a quorum has an API, although its start has not ended.
func TestStopWhileServingWithoutQuorum(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.start(c.machines...)
	c.stop(c.machines...)
	addrs, err := freeport.Addrs(1)
	check(t, err)
	leavesNoGoroutine(t, func() {
		stop, ended := make(chan struct{}), make(chan error, 1)
		go func() { ended <- c.machines[0].launchOn(addrs[0], stop) }()
		answers(t, "http://"+addrs[0]+"/livez", http.StatusOK)
		close(stop)
		if err := <-ended; !errors.Is(err, ErrStopped) {
			t.Error(err)
		}
	})
	c.start(c.machines...)
	c.put("a", "v")
}

// A survivor that is started again without a majority serves what it holds: its health,
// serializable reads and backups. When the others are back it serves all.
func TestSurvivorServesWhatItHolds(t *testing.T) {
	t.Parallel() // most of the time it waits
	for _, splits := range []string{"", "g,n,t"} {
		t.Run("splits="+splits, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3, "--initial-splits", splits)
			c.start(c.machines...)
			held := []string{"a", "h", "z", "o", "b"}
			for _, key := range held {
				c.put(key, "v")
			}
			c.stop(c.machines...)
			left := c.machines[0]
			addrs, err := freeport.Addrs(1)
			check(t, err)
			ended := make(chan error, 1)
			go func() { ended <- left.launchOn(addrs[0], nil) }()
			answers(t, "http://"+addrs[0]+"/livez", http.StatusOK)
			answers(t, "http://"+addrs[0]+"/readyz", http.StatusServiceUnavailable)
			conn, err := grpc.NewClient(addrs[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
			check(t, err)
			defer conn.Close()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			for _, key := range held {
				resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(key), Serializable: true})
				if err != nil || len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != "v" {
					t.Errorf("%s: %v, %v", key, resp, err)
				}
			}
			var backup bytes.Buffer
			s, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
			check(t, err)
			for {
				part, err := s.Recv()
				if errors.Is(err, io.EOF) {
					break
				}
				check(t, err)
				backup.Write(part.Blob)
			}
			for _, key := range held {
				if kv := string([]byte{0x0a, byte(len(key))}) + key; !bytes.Contains(backup.Bytes(), []byte(kv)) {
					t.Errorf("the backup lacks %s: %q", key, backup.Bytes())
				}
			}
			select {
			case err := <-ended:
				t.Fatalf("the start ended without a majority: %v", err)
			default:
			}
			c.start(c.machines[1:]...)
			check(t, <-ended)
			_, err = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("a"), Value: []byte("w")})
			check(t, err)
			answers(t, "http://"+addrs[0]+"/readyz", http.StatusOK)
		})
	}
}
