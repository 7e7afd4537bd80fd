package main

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/node"
	"github.com/latchkey-db/latchkey/node/config"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// nodeFlags returns the flags of a node on free ports, followed by more.
func nodeFlags(dataDir string, more ...string) []string {
	const free = "http://127.0.0.1:0"
	return append([]string{
		"--data-dir", dataDir, "--listen-client-urls", free, "--advertise-client-urls", free,
		"--listen-peer-urls", free, "--initial-advertise-peer-urls", free,
	}, more...)
}

// validates runs --validate, and expects an exit code and texts. It returns the output.
func validates(t *testing.T, args, environ []string, code int, texts ...string) string {
	t.Helper()
	var out bytes.Buffer
	if got := run(true, slices.Concat(args, []string{"--validate"}), environ, &out, &out); got != code {
		t.Errorf("exit code %d, want %d:\n%s", got, code, &out)
	}
	for _, text := range texts {
		if !strings.Contains(out.String(), text) {
			t.Errorf("no %q in:\n%s", text, &out)
		}
	}
	return out.String()
}

// startNode runs a node until stop is called.
func startNode(t *testing.T, args []string) (n *node.Node, stop func()) {
	t.Helper()
	c, err := config.Parse(args, nil)
	must(t, err)
	n, err = node.Start(node.Options{Config: c, Log: slog.New(slog.DiscardHandler)})
	must(t, err)
	return n, func() { must(t, n.Stop(context.Background())) }
}

// fingerprint describes everything under dir.
func fingerprint(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := make(map[string]string)
	must(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			all[path] = fmt.Sprint(info.Mode(), info.Size(), info.ModTime())
		}
		return err
	}))
	return all
}

func TestValidateCreatesNothing(t *testing.T) {
	dir := t.TempDir()
	before := fingerprint(t, dir)
	validates(t, nodeFlags(dir+"/new/data", "--log-outputs", dir+"/log", "--backup-url", dir+"/backups", "--auto-tls", "--peer-auto-tls",
		"--listen-client-urls", "https://127.0.0.1:0", "--max-wals=3"), []string{"ETCD_WAL_DIR=/wal"},
		0, "holds no node yet", "warning: --max-wals: has no effect", "warning: ETCD_WAL_DIR", "is valid (checked as user "+currentUser())
	if after := fingerprint(t, dir); !maps.Equal(before, after) {
		t.Errorf("the directory changed to %v", after)
	}
}

func TestValidateBesideARunningNode(t *testing.T) {
	dir := t.TempDir()
	flags := nodeFlags(dir, "--name=n1", "--initial-cluster-token=first", "--log-shards=1")
	n, stop := startNode(t, flags)
	with := func(more ...string) []string { return slices.Concat(flags, more) }
	validates(t, with("--socket-reuse-port", "--listen-client-urls=http://"+n.Addrs()[0].String()), nil, 0, "is in use", "warnings: 0")
	stop()

	before := fingerprint(t, dir)
	validates(t, with("--name=n2", "--initial-cluster-token=second", "--initial-cluster-state=auto"), nil, 0,
		`created for the node "n1"`, "is not the cluster's token")
	validates(t, with("--log-shards=2"), nil, exitUsage, "number of log shards changed")
	if after := fingerprint(t, dir); !maps.Equal(before, after) {
		t.Errorf("the directory changed from %v to %v", before, after)
	}
	must(t, os.Remove(dir+"/raft/INSTANCE"))
	validates(t, flags, nil, exitFailed, "data directory is incomplete")
}

func TestValidateReportsAllProblems(t *testing.T) {
	dir := t.TempDir()
	must(t, os.MkdirAll(dir+"/member/snap", 0o700))
	out := validates(t, nodeFlags(dir, "--no-such-flag", "hidden", "--max-txn-ops=x", "--election-timeout=1", "--zone-file", dir+"/zone",
		"--auth-token=jwt,sign-method=RS256,priv-key="+dir+"/jwt", "--backup-url=ftp://host/x"), []string{"LATCHKEY_LOG_LEVEL=loud"}, exitUsage,
		"--no-such-flag", "--max-txn-ops", "LATCHKEY_LOG_LEVEL", "--election-timeout", "--zone-file", "--backup-url", "belongs to etcd", "--auth-token",
		"latchkey: the configuration is invalid", "errors: 8,")
	if strings.Contains(out, "hidden") {
		t.Errorf("the value of an unknown flag was printed:\n%s", out)
	}
}

func TestValidateFailsLikeAStart(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	dir := t.TempDir()
	must(t, os.MkdirAll(dir+"/etcd/member/wal", 0o700))
	must(t, os.MkdirAll(dir+"/newer", 0o700))
	must(t, os.WriteFile(dir+"/newer/node.json", []byte(`{"format":999}`), 0o600))
	must(t, os.WriteFile(dir+"/file", nil, 0o600))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	taken := "http://" + l.Addr().String()
	for _, flags := range [][]string{
		{"--data-dir", dir + "/etcd"},
		{"--data-dir", dir + "/newer"},
		{"--data-dir", dir + "/file/data"},
		{"--log-outputs", dir + "/missing/log"},
		{"--log-outputs", dir},
		{"--listen-client-urls", taken, "--listen-peer-urls", taken},
		{"--listen-metrics-urls", "unix://" + dir + "/missing/socket"},
		{"--initial-cluster-state=existing"},
		{"--listen-client-urls=https://127.0.0.1:0", "--cert-file", dir + "/file", "--key-file", dir + "/file"},
		{"--listen-peer-urls=https://127.0.0.1:0", "--peer-cert-file", dir + "/missing", "--peer-key-file", dir + "/missing"},
		{"--peer-crl-file", dir + "/file"},
		{"--auth-token=jwt"},
		{"--config-file", dir + "/missing"},
	} {
		args := nodeFlags(t.TempDir(), flags...)
		var out bytes.Buffer
		code := run(true, args, nil, &out, &out)
		if code == 0 {
			t.Fatalf("%v: the node started", flags)
		}
		validates(t, args, nil, code)
	}
}

func TestNoClusterAboveADataDirectory(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	dir := t.TempDir()
	nested := filepath.Join(dir, "restored")
	_, stop := startNode(t, nodeFlags(nested))
	stop()
	for _, name := range []string{"a", "b"} {
		_ = os.Symlink(".", filepath.Join(dir, name)) // Windows may deny it
	}
	validates(t, nodeFlags(dir), nil, exitUsage, nested, "set --data-dir")
	if t.Failed() {
		return // the node would serve forever
	}
	var out bytes.Buffer
	if code := run(true, nodeFlags(dir), nil, &out, &out); code != exitUsage || !strings.Contains(out.String(), nested) {
		t.Errorf("exit code %d:\n%s", code, &out)
	}
	validates(t, nodeFlags(nested), nil, 0)
}

func TestValidateIsOnlyAFlag(t *testing.T) {
	file := t.TempDir() + "/latchkey.yaml"
	must(t, os.WriteFile(file, []byte("validate: true\n"), 0o600))
	for _, args := range [][]string{nil, {"--config-file", file}} {
		c, err := config.Parse(args, []string{"LATCHKEY_VALIDATE=true", "ETCD_VALIDATE=true"})
		if must(t, err); c.Validate {
			t.Errorf("%v: a variable or a file key turned validation on", args)
		}
	}
	c, err := config.Parse([]string{"--validate", "--config-file", file}, nil)
	if must(t, err); !c.Validate || len(c.Warnings) != 1 {
		t.Errorf("beside a file: validate %t, warnings %v", c.Validate, c.Warnings)
	}
	validates(t, nodeFlags(t.TempDir(), "--name"), nil, exitUsage, "flag --name needs a value")
}
