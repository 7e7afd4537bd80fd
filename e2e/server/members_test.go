//go:build integration

package server

import (
	"bytes"
	"crypto/tls"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// A node joins a restored cluster that has a token, with nothing but what etcdctl prints.
func TestJoinWithWhatMemberAddPrints(t *testing.T) {
	t.Parallel()
	tools, err := harness.Etcdctl()
	succeed(t, err)
	for _, scheme := range []string{"http://", "https://"} {
		firstURL, secondURL := scheme+harness.FreeAddr(t), scheme+harness.FreeAddr(t)
		first := unstarted(t, "--listen-peer-urls", firstURL, "--peer-auto-tls")
		restoreInto(t, first, "--initial-advertise-peer-urls", firstURL, "--initial-cluster-token=secret")
		first.Args = append(first.Args, "--initial-advertise-peer-urls", firstURL, "--initial-cluster-token=secret")
		first.Start()
		stranger := unstarted(t, "--name=second", "--listen-peer-urls", secondURL, "--initial-advertise-peer-urls", secondURL, "--peer-auto-tls",
			"--initial-cluster-state=existing", "--initial-cluster=default="+firstURL+",second="+secondURL)
		if code, log := stranger.RunToEnd(); code == 0 || !strings.Contains(log, "member add first") {
			t.Errorf("a node that was not added: exit code %d: %s", code, log)
		}
		printed, err := exec.Command(filepath.Join(tools, "etcdctl"), "--endpoints", first.Addr, "member", "add", "second", "--peer-urls", secondURL).Output()
		succeed(t, err)
		second := unstarted(t, "--listen-peer-urls", secondURL, "--peer-auto-tls")
		second.Wrap = []string{"env"}
		for word := range strings.FieldsSeq(string(printed)) {
			if strings.HasPrefix(word, "ETCD_") {
				second.Wrap = append(second.Wrap, strings.ReplaceAll(word, `"`, ""))
			}
		}
		second.Args = append(second.Args, harness.SplitsFlag+"=")
		second.Start()
		second.Restart()
		restoredRevision(t, second.Addr)

		second.Kill()
		first.Kill()
		first.Args = append(first.Args, "--force-new-cluster")
		if code, log := first.RunToEnd(); code != 2 || !strings.Contains(log, "latchkey recover") {
			t.Errorf("--force-new-cluster with two members: exit code %d: %s", code, log)
		}
	}
}

func TestSoleMemberAcceptsUnsafeFlags(t *testing.T) {
	t.Parallel()
	p := unstarted(t, "--force-new-cluster", "--unsafe-no-fsync")
	p.Start()
	p.Restart()
	p.Kill()
	for _, warning := range []string{"--force-new-cluster has no effect", "writes are always synced"} {
		if !strings.Contains(p.Log.String(), warning) {
			t.Errorf("%q is not in the log: %s", warning, p.Log)
		}
	}
}

func TestRejectedPeerCertificateIsLogged(t *testing.T) {
	t.Parallel()
	addr, logFile := harness.FreeAddr(t), filepath.Join(t.TempDir(), "log")
	own, err := transport.SelfCert(zap.NewNop(), t.TempDir(), []string{addr}, 1)
	succeed(t, err)
	other, err := transport.SelfCert(zap.NewNop(), t.TempDir(), []string{addr}, 1)
	succeed(t, err)
	harness.NewProcess(t, "--listen-peer-urls=https://"+addr, "--log-outputs", logFile, "--peer-client-cert-auth",
		"--peer-cert-file", own.CertFile, "--peer-key-file", own.KeyFile, "--peer-trusted-ca-file", own.CertFile)
	cert, err := tls.LoadX509KeyPair(other.CertFile, other.KeyFile)
	succeed(t, err)
	conn, err := tls.Dial("tcp", addr, &tls.Config{Certificates: []tls.Certificate{cert}, InsecureSkipVerify: true})
	succeed(t, err)
	defer conn.Close()
	_, _ = io.Copy(io.Discard, conn.NetConn()) // the node logs before it closes
	if log, _ := os.ReadFile(logFile); !bytes.Contains(log, []byte("rejected a peer's TLS connection")) || !bytes.Contains(log, []byte("x509")) {
		t.Errorf("the log: %s", log)
	}
}
