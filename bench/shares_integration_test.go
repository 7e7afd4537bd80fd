//go:build integration

package main

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/e2e/faults"
)

func TestProcessesShareALoadWithTLSAndAuth(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	driver, errDriver := rig.Build(ctx, dir, "bench", ".", "./bench")
	server, errServer := rig.BuildLatchkey(ctx, dir)
	must(nil, errors.Join(errDriver, errServer))
	cert, ca := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "ca.pem")
	must(rig.WriteCertificate(cert))
	withKey, err := os.ReadFile(cert)
	must(withKey, err)
	public, _ := pem.Decode(withKey)
	must(nil, os.WriteFile(ca, pem.EncodeToMemory(public), 0o600))
	c, err := faults.New(faults.Options{Binary: server, Nodes: 1, Dir: dir, ClientTLS: true, Args: []string{
		"--cert-file", cert, "--key-file", cert, "--trusted-ca-file", ca, "--bcrypt-cost=4",
	}})
	must(c, err)
	defer c.Close()
	must(nil, c.Start(ctx))
	admin, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints()})
	must(admin, err)
	defer admin.Close()
	for _, name := range []string{"root", "bench"} {
		must(admin.RoleAdd(ctx, name))
		must(admin.UserAdd(ctx, name, "secret"))
		must(admin.UserGrantRole(ctx, name, name))
	}
	must(admin.RoleGrantPermission(ctx, "bench", "bench/", "bench0", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(admin.AuthEnable(ctx))

	start, files := time.Now().Add(8*time.Second), make(map[string][]string)
	args := func(more ...string) []string {
		return append([]string{
			"-endpoints", c.Nodes[0].ClientTLS, "-cacert", ca, "-cert", cert, "-key", cert, "-work", "lock", "-clients", "10", "-conns", "10",
			"-rates", "90", "-warmup", "100ms", "-for", "1s", "-start", start.Format(time.RFC3339Nano),
		}, more...)
	}
	var running sync.WaitGroup
	for _, store := range []string{"etcd", "grpc", "client"} {
		for i := range 3 {
			file := filepath.Join(dir, fmt.Sprint(store, i))
			files[store] = append(files[store], file)
			running.Go(func() {
				own := args("-user", "bench:secret", "-store", store, "-share", fmt.Sprint(i+1, "/3"), "-out", file)
				if out, err := exec.CommandContext(ctx, driver, own...).CombinedOutput(); err != nil || time.Now().Before(start) {
					t.Errorf("%s ended %v after the start: %v: %s", file, time.Since(start), err, out)
				} else if r, err := rig.ReadRecord(file); err != nil || r.Trials[0].Times.Count() != 30 || r.Trials[0].Usage.Collections != 0 {
					t.Errorf("%s lacks 30 cycles without a collection: %v: %s", file, err, out)
				}
			})
		}
	}
	running.Wait()
	for _, paths := range files {
		must(nil, run(ctx, append([]string{"merge"}, paths...), t.Output()))
	}
	for user, want := range map[string]string{"bench:wrong": "authentication failed", "bench:secret": "after -start"} {
		if err := run(ctx, args("-user", user), io.Discard); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("a late run as %s: %v, want %q", user, err, want)
		}
	}
}
