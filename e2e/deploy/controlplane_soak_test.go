//go:build integration && deploy && soak

package deploy

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

const namespacePath = "/api/v1/namespaces/locks/"

// fields is a JSON object.
type fields = map[string]any

// controlPlane is a real API server with RBAC, controller manager and scheduler, on loopback.
type controlPlane struct {
	t                    *testing.T
	dir, addr, ca, admin string
	http                 *http.Client
}

func newControlPlane(t *testing.T) *controlPlane {
	t.Helper()
	c := &controlPlane{t: t, dir: t.TempDir(), addr: harness.FreeAddr(t), admin: rand.Text()}
	for _, name := range []string{"KUBECACHEDIR", "HELM_CACHE_HOME"} {
		t.Setenv(name, t.TempDir())
	}
	cert, key := filepath.Join(c.dir, "tls.crt"), filepath.Join(c.dir, "tls.key")
	tool(t, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=kubernetes", "-addext", "subjectAltName=IP:127.0.0.1", "-out", cert, "-keyout", key)
	ca, err := os.ReadFile(cert)
	must(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	c.ca, c.http = string(ca), &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}, Timeout: harness.LongWait}
	c.write("kubeconfig", fmt.Sprintf(`{current-context: a, contexts: [{name: a, context: {cluster: a, user: a, namespace: locks}}],
  users: [{name: a, user: {token: %q}}], clusters: [{name: a, cluster: {server: "https://%s", certificate-authority: %q}}]}`, c.admin, c.addr, cert))

	bin, err := harness.Server()
	must(t, err)
	store := "http://" + harness.FreeAddr(t)
	background(t, exec.Command(bin, "--data-dir="+t.TempDir(), "--listen-client-urls="+store, "--advertise-client-urls="+store, "--listen-peer-urls=http://"+harness.FreeAddr(t)))
	_, port, err := net.SplitHostPort(c.addr)
	must(t, err)
	background(t, exec.Command("kube-apiserver", "--etcd-servers="+store, "--bind-address=127.0.0.1", "--secure-port="+port, "--advertise-address=127.0.0.1",
		"--endpoint-reconciler-type=none", "--tls-cert-file="+cert, "--tls-private-key-file="+key, "--service-cluster-ip-range=10.96.0.0/24",
		"--authorization-mode=RBAC", "--token-auth-file="+c.write("tokens", c.admin+",admin,admin,system:masters"),
		"--service-account-key-file="+key, "--service-account-signing-key-file="+key, "--service-account-issuer=https://"+c.addr,
		"--disable-admission-plugins=TaintNodesByCondition"))
	eventually(t, func(context.Context) error { return c.call(http.MethodGet, "/readyz", nil, nil) })
	// The nodes send no heartbeats.
	background(t, c.command("kube-controller-manager", "--secure-port=0", "--leader-elect=false", "--controllers=*,-node-lifecycle-controller",
		"--flex-volume-plugin-dir="+t.TempDir()))
	background(t, c.command("kube-scheduler", "--secure-port=0", "--leader-elect=false"))
	c.populate()
	return c
}

// populate creates the namespace, six machines in three zones, and volumes.
func (c *controlPlane) populate() {
	create := func(resource string, o fields) { must(c.t, c.call(http.MethodPost, "/api/v1/"+resource, o, nil)) }
	create("namespaces", fields{"metadata": fields{"name": "locks", "labels": fields{"pod-security.kubernetes.io/enforce": "restricted"}}})
	for i := range 6 {
		name := fmt.Sprint("machine-", i)
		create("nodes", fields{
			"metadata": fields{"name": name, "labels": fields{"kubernetes.io/hostname": name, zoneLabel: fmt.Sprint("zone-", i/2)}},
			"status":   fields{"capacity": fields{"cpu": "8", "memory": "32Gi", "pods": "100"}},
		})
	}
	for i := range 16 {
		create("persistentvolumes", fields{
			"metadata": fields{"name": fmt.Sprint("volume-", i)},
			"spec":     fields{"capacity": fields{"storage": "8Gi"}, "accessModes": []string{"ReadWriteOnce", "ReadWriteMany"}, "hostPath": fields{"path": c.dir}},
		})
	}
	create("namespaces/locks/persistentvolumeclaims", fields{
		"metadata": fields{"name": "backups"},
		"spec":     fields{"accessModes": []string{"ReadWriteMany"}, "resources": fields{"requests": fields{"storage": "1Gi"}}},
	})
}

// write creates a file and returns its path.
func (c *controlPlane) write(name, content string) string {
	path := filepath.Join(c.dir, name)
	must(c.t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// command returns a client of this control plane, which runs in the repository's root.
func (c *controlPlane) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, append(args, "--kubeconfig="+filepath.Join(c.dir, "kubeconfig"))...)
	cmd.Dir = "../.."
	return cmd
}

// call makes a request as the administrator.
func (c *controlPlane) call(method, path string, in fields, out any) error {
	body, err := json.Marshal(in)
	must(c.t, err)
	req, err := http.NewRequestWithContext(c.t.Context(), method, "https://"+c.addr+path, bytes.NewReader(body))
	must(c.t, err)
	req.Header.Set("Authorization", "Bearer "+c.admin)
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	if resp.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, body)
	}
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(body, out)
}
