//go:build integration && deploy

package deploy

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"sigs.k8s.io/yaml"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

const (
	chart     = "deploy/helm/latchkey"
	setValues = "--set=image=latchkey:test,"
	setKey    = "StatefulSet/latchkey"
)

// render lints the chart with some values and returns its objects by kind/name.
func render(t *testing.T, values string, flags ...string) map[string]object {
	t.Helper()
	tool(t, "helm", "lint", "--strict", chart, setValues+values)
	return template(t, values, flags...)
}

// template is render without the linter. flags are those of helm template.
func template(t *testing.T, values string, flags ...string) map[string]object {
	t.Helper()
	args := append([]string{"template", "latchkey", chart, "--namespace=locks", setValues + values}, flags...)
	objects := make(map[string]object)
	for text := range strings.SplitSeq(string(tool(t, "helm", args...)), "---\n") {
		var o object
		must(t, yaml.Unmarshal([]byte(text), &o))
		objects[o.Kind+"/"+o.Metadata.Name] = o
	}
	return objects
}

// A pod that waits for its peers is alive but not ready.
func TestHelmProbes(t *testing.T) {
	r := newRelease(t, "replicas=3")
	set := r.objects[setKey].Spec
	if budget := r.objects["PodDisruptionBudget/latchkey"].Spec; budget.MaxUnavailable != 1 || set.UpdateStrategy.Type != "OnDelete" {
		t.Errorf("%d pods may be unavailable, and the update strategy is %q", budget.MaxUnavailable, set.UpdateStrategy.Type)
	}
	if !r.objects["Service/"+set.ServiceName].Spec.PublishNotReadyAddresses {
		t.Errorf("service %q does not publish pods that are starting", set.ServiceName)
	}
	spec := set.Template.Spec.Containers[0]
	r.start(0)
	for _, p := range []probe{spec.StartupProbe, spec.LivenessProbe} {
		eventually(t, func(ctx context.Context) error { return r.probe(ctx, r.pod(0), p) })
	}
	alone, cancel := context.WithTimeout(t.Context(), harness.Promptly)
	defer cancel()
	if r.probe(alone, r.pod(0), spec.ReadinessProbe) == nil {
		t.Error("a pod is ready without a quorum")
	}
}

// certify fills the Secret "certificates", and returns its files and a client's settings.
func (r *release) certify() (cert, key string, config *tls.Config) {
	t := r.t
	dir := r.volume("Secret/certificates")
	cert, key = filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
	tool(t, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=latchkey",
		"-addext", "subjectAltName=IP:127.0.0.1", "-out", cert, "-keyout", key)
	tool(t, "cp", cert, filepath.Join(dir, "ca.crt"))
	config, err := transport.TLSInfo{CertFile: cert, KeyFile: key, TrustedCAFile: cert}.ClientConfig()
	must(t, err)
	return cert, key, config
}

const rootPassword = "pass:word"

func enableAuth(t *testing.T, etcd *clientv3.Client) {
	t.Helper()
	_, err := etcd.UserAdd(t.Context(), "root", rootPassword)
	must(t, err)
	_, err = etcd.UserGrantRole(t.Context(), "root", "root")
	must(t, err)
	_, err = etcd.AuthEnable(t.Context())
	must(t, err)
}

// The pods and the hook work with client certificates and authentication.
func TestHelmTLS(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "tls.secret=certificates,tls.clientCertAuth=true,antiAffinity=preferred,auth.secret=root")
	cert, key, config := r.certify()
	r.startAll()
	takeLock(t, "--endpoints=https://"+r.endpoint(2), "--cacert="+cert, "--cert="+cert, "--key="+key)
	anonymous := exec.CommandContext(t.Context(), "curl", "-fsS", "--noproxy", "*", "--cacert", cert, "https://"+r.endpoint(2)+"/version")
	if out, err := anonymous.CombinedOutput(); err == nil {
		t.Errorf("a client without a certificate got %s", out)
	}

	etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{r.endpoint(0)}, TLS: config})
	must(t, err)
	defer etcd.Close()
	enableAuth(t, etcd)
	must(t, r.upgrade("replicas=3")) // needs no credentials
	if r.upgrade("replicas=2") == nil {
		t.Fatal("the hook removed a member without credentials")
	}
	encode := base64.StdEncoding.EncodeToString
	r.objects["Secret/root"] = object{Data: map[string]string{"username": encode([]byte("root")), "password": encode([]byte(rootPassword))}}
	must(t, r.upgrade("replicas=2"))
}

func TestHelmIgnoresUnrelatedValues(t *testing.T) {
	template(t, "global.a=b,enabled=true,tld=a,ttl=1,clusterName=a,tokenSecretOwner=a,backup.owner=a")
}

func TestHelmRejectsBadValues(t *testing.T) {
	for values, want := range map[string]string{
		"image=":                                   "set image",
		"image=x,zoneFrom=rack":                    "zoneFrom",
		"image=x,backup.url=/backups":              "url",
		"image=x,backup.url=s3://b,backup.claim=c": "only one of",
		"image=x,tls.secretName=a":                 "secretName",
		"image=x,hold-cluster-version=true":        "holdClusterVersion",
		"image=x,tokensecret=a":                    "tokenSecret",
		"image=x,holdClusterVerson=true":           "use holdClusterVersion",
		"image=x,tokenSecert=true":                 "use tokenSecret",
		"image=x,backup.autoRestor=true":           "use backup.autoRestore",
		"image=x,compactNearQouta=true":            "use compactNearQuota",
		"image=x,changeTokens=true":                "use changeToken",
		"image=x,restoreFron=true":                 "use restoreFrom",
		"image=x,tsl.secret=true":                  "use tls",
		"image=x,replicas=0":                       "replicas",
		"image=x,antiAffinity=none":                "antiAffinity",
		"image=x,tls.clientCertAuth=true":          "requires tls.secret",

		"image=x,serviceAccount.name=a,serviceAccount.annotations.b=c":         "existing account",
		"image=x,backup.autoRestore=true":                                      "requires backup.url",
		"image=x,backup.autoRestore=true,backup.claim=c,clusterState=existing": "cannot be combined",
		"image=x,restoreFrom=/var/b,restoreUploadImage=y":                      "a file in /tmp",
		"image=x,restoreFrom=b,extraArgs={--initial-cluster-token=a}":          "set tokenSecret",
	} {
		out, err := exec.CommandContext(t.Context(), "helm", "template", "../../"+chart, "--set="+values).CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v: %s", values, err, out)
		}
	}
}
