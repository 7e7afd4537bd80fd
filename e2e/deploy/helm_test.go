//go:build integration && deploy

package deploy

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

const (
	chart     = "deploy/helm/latchkey"
	setValues = "--set=image=latchkey:test,"
)

type probe struct{ HTTPGet struct{ Path, Port string } }

// object has the fields of any rendered object that the tests read.
type object struct {
	Kind      string
	Metadata  struct{ Name string }
	Data      map[string]string
	Immutable bool
	Spec      struct {
		ServiceName              string
		Replicas, MaxUnavailable int
		PublishNotReadyAddresses bool
		Template                 struct {
			Spec struct {
				Containers []struct {
					Args    []string
					EnvFrom []struct{ ConfigMapRef struct{ Name string } }
					Env     []struct {
						Name      string
						ValueFrom struct{ SecretKeyRef struct{ Name, Key string } }
					}
					Ports []struct {
						Name          string
						ContainerPort int
					}
					VolumeMounts                                []struct{ Name, MountPath string }
					StartupProbe, LivenessProbe, ReadinessProbe probe
				}
			}
		}
	}
}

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

// release runs the pods of a rendered chart.
type release struct {
	*network

	objects map[string]object
	// volumes are directories by volume name, and by "data/POD" for the claims.
	volumes map[string]string
}

func newRelease(t *testing.T, values string) *release {
	t.Helper()
	r := &release{newNetwork(t), render(t, values), make(map[string]string)}
	service := r.objects["StatefulSet/latchkey"].Spec.ServiceName
	if !r.objects["Service/"+service].Spec.PublishNotReadyAddresses {
		t.Fatalf("service %q does not publish pods that are starting", service)
	}
	for i := range 4 {
		r.hosts = append(r.hosts, fmt.Sprintf("latchkey-%d.%s.locks.svc", i, service))
	}
	return r
}

// start does the kubelet's work for one pod.
func (r *release) start(pod int) (kill func()) {
	r.t.Helper()
	spec := r.objects["StatefulSet/latchkey"].Spec.Template.Spec.Containers[0]
	name := fmt.Sprint("latchkey-", pod)
	c := container{host: r.hosts[pod]}
	for _, arg := range spec.Args {
		c.args = append(c.args, strings.ReplaceAll(arg, "$(POD_NAME)", name))
	}
	for key, value := range r.objects["ConfigMap/"+spec.EnvFrom[0].ConfigMapRef.Name].Data {
		c.env = append(c.env, key+"="+value)
	}
	for _, env := range spec.Env {
		if ref := env.ValueFrom.SecretKeyRef; ref.Name != "" {
			value := r.objects["Secret/"+ref.Name].Data[ref.Key]
			if value == "" {
				r.t.Fatalf("secret %v does not exist", ref)
			}
			c.env = append(c.env, env.Name+"="+value)
		}
	}
	for _, mount := range spec.VolumeMounts {
		volume := mount.Name
		if volume == "data" {
			volume += "/" + name
		}
		if r.volumes[volume] == "" {
			r.volumes[volume] = r.t.TempDir()
		}
		c.mounts = append(c.mounts, mount.MountPath, r.volumes[volume])
	}
	return background(r.t, r.command(r.t.Context(), c))
}

func (r *release) probe(ctx context.Context, pod int, p probe) error {
	for _, port := range r.objects["StatefulSet/latchkey"].Spec.Template.Spec.Containers[0].Ports {
		if port.Name == p.HTTPGet.Port {
			_, err := get(ctx, "http://"+r.addr(r.hosts[pod], fmt.Sprint(port.ContainerPort))+p.HTTPGet.Path)
			return err
		}
	}
	return fmt.Errorf("no port is named %q", p.HTTPGet.Port)
}

func (r *release) awaitReady(pods ...int) {
	r.t.Helper()
	ready := r.objects["StatefulSet/latchkey"].Spec.Template.Spec.Containers[0].ReadinessProbe
	for _, pod := range pods {
		eventually(r.t, func(ctx context.Context) error { return r.probe(ctx, pod, ready) })
	}
}

func (r *release) endpoint(pod int) string { return r.addr(r.hosts[pod], "2379") }

// The pods pass their probes at the right times, survive a restart, and scale as docs/install.md says.
func TestHelm(t *testing.T) {
	r := newRelease(t, "extraArgs={--initial-splits=m}")
	set := r.objects["StatefulSet/latchkey"].Spec
	if budget := r.objects["PodDisruptionBudget/latchkey"].Spec; set.Replicas != 3 || budget.MaxUnavailable != 1 {
		t.Errorf("%d replicas, of which %d may be unavailable", set.Replicas, budget.MaxUnavailable)
	}
	spec := set.Template.Spec.Containers[0]
	kill := r.start(0)
	for _, p := range []probe{spec.StartupProbe, spec.LivenessProbe} {
		eventually(t, func(ctx context.Context) error { return r.probe(ctx, 0, p) })
	}
	alone, cancel := context.WithTimeout(t.Context(), harness.Promptly)
	defer cancel()
	if r.probe(alone, 0, spec.ReadinessProbe) == nil {
		t.Error("a pod is ready without a quorum")
	}
	r.start(1)
	r.start(2)
	r.awaitReady(0, 1, 2)
	kill()
	takeLock(t, "--endpoints="+r.endpoint(1))
	r.start(0)
	r.awaitReady(0)

	etcd := harness.Dial(t, r.endpoint(0))
	defer etcd.Close()
	eventually(t, func(ctx context.Context) error {
		_, err := etcd.MemberAdd(ctx, []string{"http://" + r.addr(r.hosts[3], "2380")})
		if err != nil && strings.Contains(err.Error(), "already exist") {
			return nil // an attempt that timed out has applied
		}
		return err
	})
	scaled := render(t, "extraArgs={--initial-splits=m},replicas=4", "--is-upgrade")
	if diff := cmp.Diff(set.Template, scaled["StatefulSet/latchkey"].Spec.Template); diff != "" {
		t.Errorf("scaling restarts the pods:\n%s", diff)
	}
	scaled["Secret/latchkey-token"] = r.objects["Secret/latchkey-token"] // an upgrade looks it up
	r.objects = scaled
	r.start(3)
	r.awaitReady(3)
	takeLock(t, "--endpoints="+r.endpoint(3))
}

func TestHelmTLS(t *testing.T) {
	r := newRelease(t, "tls.secret=certificates,tls.clientCertAuth=true,antiAffinity=preferred")
	dir := t.TempDir()
	r.volumes["tls"] = dir
	cert, key := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
	tool(t, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=latchkey",
		"-addext", "subjectAltName=IP:127.0.0.1", "-out", cert, "-keyout", key)
	tool(t, "cp", cert, filepath.Join(dir, "ca.crt"))
	for pod := range 3 {
		r.start(pod)
	}
	r.awaitReady(0, 1, 2)
	takeLock(t, "--endpoints=https://"+r.endpoint(2), "--cacert="+cert, "--cert="+cert, "--key="+key)
	anonymous := exec.CommandContext(t.Context(), "curl", "-fsS", "--noproxy", "*", "--cacert", cert, "https://"+r.endpoint(2)+"/version")
	if out, err := anonymous.CombinedOutput(); err == nil {
		t.Errorf("a client without a certificate got %s", out)
	}
}

func TestHelmRejectsBadValues(t *testing.T) {
	for values, want := range map[string]string{
		"image=":                          "set image",
		"image=x,replicas=0":              "replicas",
		"image=x,antiAffinity=none":       "antiAffinity",
		"image=x,tls.clientCertAuth=true": "requires tls.secret",
	} {
		out, err := exec.CommandContext(t.Context(), "helm", "template", "../../"+chart, "--set="+values).CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v: %s", values, err, out)
		}
	}
}
