//go:build integration && deploy

package deploy

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"syscall"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// release runs a rendered chart without Kubernetes. It does the work of Helm and of the controllers.
type release struct {
	*podRunner

	values  string
	objects map[string]object
	servers map[int]*process
}

func newRelease(t *testing.T, values string) *release {
	t.Helper()
	r := &release{newPodRunner(t), values, render(t, values), make(map[int]*process)}
	// The hook requests only the StatefulSet.
	api := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(r.objects[setKey]) }))
	t.Cleanup(api.Close)
	r.apiAddr, r.apiCA = api.Listener.Addr().String(), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: api.Certificate().Raw}))
	r.lookup = func(kind, name string) object { return r.objects[kind+"/"+name] }
	r.token = func(account string) string { return account }
	return r
}

func (r *release) replicas() int { return r.objects[setKey].Spec.Replicas }

// pod returns a pod of the StatefulSet, in one of three zones.
func (r *release) pod(ordinal int) pod {
	p := r.objects[setKey].Spec.Template
	p.Metadata = metadata{Name: podName(ordinal), Labels: map[string]string{zoneLabel: fmt.Sprint("zone-", ordinal%3)}}
	data := volumeSpec{Name: "data"}
	data.PersistentVolumeClaim.ClaimName = "data-" + p.Metadata.Name
	p.Spec.Volumes = append(slices.Clone(p.Spec.Volumes), data)
	return p
}

func (r *release) start(ordinal int) {
	p := r.pod(ordinal)
	r.servers[ordinal] = background(r.t, r.container(r.t.Context(), p, p.Spec.Containers[0]))
}

func (r *release) stop(ordinal int, signal syscall.Signal) {
	r.servers[ordinal].stop(signal)
	delete(r.servers, ordinal)
}

// loseVolume kills a pod and discards its data.
func (r *release) loseVolume(ordinal int) {
	r.stop(ordinal, syscall.SIGKILL)
	delete(r.volumes, "data-"+podName(ordinal))
}

// startAll starts the missing pods at once, and waits until all pods are ready. It restarts a server that exits.
func (r *release) startAll() {
	r.t.Helper()
	for i := range r.replicas() {
		if r.servers[i] == nil {
			r.start(i)
		}
	}
	for i := range r.replicas() {
		p, restarted := r.pod(i), false
		eventually(r.t, func(ctx context.Context) error {
			if r.servers[i].exited() && !restarted {
				r.t.Logf("restarting %s", p.Metadata.Name)
				r.start(i)
				restarted = true
			}
			return r.probe(ctx, p, p.Spec.Containers[0].ReadinessProbe)
		})
	}
}

// runJob runs a Job's container once.
func (r *release) runJob(job object) error {
	ctx, cancel := context.WithTimeout(r.t.Context(), 3*harness.LongWait)
	defer cancel()
	p := job.Spec.Template
	p.Metadata.Name = job.Metadata.Name
	out, err := r.container(ctx, p, p.Spec.Containers[0]).CombinedOutput()
	r.t.Logf("%s: %s", p.Metadata.Name, out)
	return err
}

// upgrade changes some values. If the hook succeeds, it starts or stops pods to match replicas, but replaces none.
func (r *release) upgrade(values string) error {
	r.t.Helper()
	next := template(r.t, r.values+","+values, "--is-upgrade")
	if err := r.runJob(next["Job/latchkey-prepare"]); err != nil {
		return fmt.Errorf("hook: %w", err)
	}
	delete(next, "Secret/latchkey-token") // an upgrade looks it up
	maps.Copy(r.objects, next)
	r.values += "," + values
	for i := range r.servers {
		if i >= r.replicas() {
			r.stop(i, syscall.SIGTERM)
		}
	}
	r.startAll()
	return nil
}
