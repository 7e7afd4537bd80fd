//go:build integration && deploy

package deploy

import (
	"context"
	"encoding/base64"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const zoneLabel = "topology.kubernetes.io/zone"

// object has the fields of any Kubernetes object that the tests read.
type object struct {
	Kind      string
	Metadata  metadata
	Data      map[string]string
	Immutable bool
	Subjects  []struct{ Name string }
	Spec      struct {
		ServiceName              string
		Replicas, MaxUnavailable int
		BackoffLimit             int
		PublishNotReadyAddresses bool
		UpdateStrategy, Strategy struct{ Type string }
		Template                 pod
	}
}

type metadata struct {
	Name, UID                  string
	DeletionTimestamp          string `json:",omitempty"`
	DeletionGracePeriodSeconds int    `json:",omitempty"`
	Labels, Annotations        map[string]string
}

type pod struct {
	Metadata metadata
	Spec     struct {
		NodeName, ServiceAccountName, RestartPolicy string
		InitContainers, Containers                  []containerSpec
		Volumes                                     []volumeSpec
	}
}

type containerSpec struct {
	Name, Image, WorkingDir string
	Command, Args           []string
	EnvFrom                 []struct{ ConfigMapRef, SecretRef struct{ Name string } }
	Env                     []struct {
		Name, Value string
		ValueFrom   struct {
			SecretKeyRef struct{ Name, Key string }
			FieldRef     struct{ FieldPath string }
		}
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts                                []struct{ Name, MountPath string }
	StartupProbe, LivenessProbe, ReadinessProbe probe
}

type volumeSpec struct {
	Name                  string
	Secret                struct{ SecretName string }
	PersistentVolumeClaim struct{ ClaimName string }
	Projected             *struct{}
}

type probe struct{ HTTPGet struct{ Path, Port string } }

// podRunner turns the containers of pods into local processes.
type podRunner struct {
	*network

	// lookup returns a ConfigMap or a Secret.
	lookup func(kind, name string) object
	// apiAddr and apiCA describe the Kubernetes API, and token returns a service account's token for it.
	apiAddr, apiCA string
	token          func(account string) string
	// volumes has the directory of each volume.
	volumes map[string]string
}

// maxPods is the largest number of replicas in any test.
const maxPods = 7

func newPodRunner(t *testing.T) *podRunner {
	t.Helper()
	r := &podRunner{network: newNetwork(t), volumes: make(map[string]string)}
	for i := range maxPods {
		r.host(podName(i))
	}
	return r
}

func podName(ordinal int) string { return fmt.Sprint("latchkey-", ordinal) }

// host adds a pod to the network and returns its host name.
func (r *podRunner) host(pod string) string {
	host := pod + ".latchkey-peers.locks.svc"
	if !slices.Contains(r.hosts, host) {
		r.hosts = append(r.hosts, host)
	}
	return host
}

func (r *podRunner) endpoint(ordinal int) string { return r.addr(r.host(podName(ordinal)), "2379") }

func (r *podRunner) volume(key string) string {
	if r.volumes[key] == "" {
		r.volumes[key] = r.t.TempDir()
	}
	return r.volumes[key]
}

func (r *podRunner) secret(name string) map[string]string {
	data := maps.Clone(r.lookup("Secret", name).Data)
	for key, value := range data {
		decoded, err := base64.StdEncoding.DecodeString(value)
		must(r.t, err)
		data[key] = string(decoded)
	}
	return data
}

// mount fills a volume of a pod and returns its directory.
func (r *podRunner) mount(p pod, name string) string {
	v := p.Spec.Volumes[slices.IndexFunc(p.Spec.Volumes, func(v volumeSpec) bool { return v.Name == name })]
	key := p.Metadata.Name + "/" + name
	var files map[string]string
	switch {
	case v.PersistentVolumeClaim.ClaimName != "":
		key = v.PersistentVolumeClaim.ClaimName
	case v.Secret.SecretName != "":
		key, files = "Secret/"+v.Secret.SecretName, r.secret(v.Secret.SecretName)
	case v.Projected != nil:
		files = map[string]string{"namespace": "locks", "ca.crt": r.apiCA, "token": r.token(p.Spec.ServiceAccountName)}
	}
	for file, content := range files {
		// Another pod may be reading the file.
		path := filepath.Join(r.volume(key), file)
		must(r.t, os.WriteFile(path+".new", []byte(content), 0o600))
		must(r.t, os.Rename(path+".new", path))
	}
	return r.volume(key)
}

// container resolves a container's environment, arguments and volumes, as the kubelet does.
func (r *podRunner) container(ctx context.Context, p pod, spec containerSpec) *exec.Cmd {
	host, port, err := net.SplitHostPort(r.apiAddr)
	must(r.t, err)
	env := map[string]string{"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": port}
	for _, from := range spec.EnvFrom {
		if from.SecretRef.Name != "" {
			maps.Copy(env, r.secret(from.SecretRef.Name))
		} else {
			maps.Copy(env, r.lookup("ConfigMap", from.ConfigMapRef.Name).Data)
		}
	}
	fields := map[string]string{
		"metadata.name": p.Metadata.Name, "spec.nodeName": p.Spec.NodeName, "metadata.labels['" + zoneLabel + "']": p.Metadata.Labels[zoneLabel],
	}
	for _, e := range spec.Env {
		env[e.Name] = e.Value + fields[e.ValueFrom.FieldRef.FieldPath]
		if ref := e.ValueFrom.SecretKeyRef; ref.Name != "" {
			env[e.Name] = r.secret(ref.Name)[ref.Key]
		}
	}
	c := container{host: r.host(p.Metadata.Name), args: slices.Clone(spec.Args)}
	for name, value := range env {
		c.env = append(c.env, name+"="+value)
		for i := range c.args {
			c.args[i] = strings.ReplaceAll(c.args[i], "$("+name+")", value)
		}
	}
	tmp := os.DevNull // the root file system is read-only
	for _, m := range spec.VolumeMounts {
		dir := r.mount(p, m.Name)
		if c.mounts = append(c.mounts, m.MountPath, dir); m.MountPath == "/tmp" {
			tmp = dir
		}
	}
	cmd := r.command(ctx, c)
	if spec.WorkingDir != "" {
		cmd.Dir = strings.NewReplacer(c.mounts...).Replace(spec.WorkingDir)
	}
	cmd.Env = append(cmd.Env, "TMPDIR="+tmp)
	return cmd
}

func (r *podRunner) probe(ctx context.Context, p pod, check probe) error {
	for _, port := range p.Spec.Containers[0].Ports {
		if port.Name == check.HTTPGet.Port {
			_, err := get(ctx, "http://"+r.addr(r.host(p.Metadata.Name), fmt.Sprint(port.ContainerPort))+check.HTTPGet.Path)
			return err
		}
	}
	return fmt.Errorf("no port is named %q", check.HTTPGet.Port)
}
