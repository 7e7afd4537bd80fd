//go:build integration && deploy && soak

package deploy

import (
	"context"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// kubelet stands in for the kubelets of all machines. It runs the scheduled pods as processes and
// reports their status. It works only while the test waits in one of its methods.
type kubelet struct {
	*podRunner

	plane *controlPlane
	// images has the binary of each image that can be pulled.
	images map[string]string
	// broken names a pod whose container cannot run.
	broken string
	pods   map[string]*runningPod // by UID
	// fewestReady is the lowest number of ready servers that the deletion of a ready server has left.
	fewestReady int
}

type runningPod struct {
	pod

	process *process
	// abandoned says that no kubelet acts on the pod any more.
	abandoned bool
	// status is the current status, and reported the one that the API server has.
	status, reported podStatus
	// launched is the time of the last start, and passed that of the last successful readiness probe.
	launched, passed time.Time
}

type podStatus struct {
	phase                   string
	running, started, ready bool
	readyChanged            time.Time
}

func newKubelet(t *testing.T) *kubelet {
	t.Helper()
	bin, err := harness.Server()
	must(t, err)
	k := &kubelet{
		podRunner: newPodRunner(t), plane: newControlPlane(t), images: map[string]string{"current": bin, "next": bin},
		pods: make(map[string]*runningPod), fewestReady: maxPods,
	}
	k.apiAddr, k.apiCA = k.plane.addr, k.plane.ca
	k.lookup = func(kind, name string) (o object) {
		must(t, k.plane.call(http.MethodGet, namespacePath+strings.ToLower(kind)+"s/"+name, nil, &o))
		return o
	}
	k.token = func(account string) string {
		var request struct{ Status struct{ Token string } }
		must(t, k.plane.call(http.MethodPost, namespacePath+"serviceaccounts/"+account+"/token", fields{}, &request))
		return request.Status.Token
	}
	return k
}

func (p *runningPod) isServer() bool { return p.Spec.Containers[0].Name == "latchkey" }

// readyServers returns the UIDs of the ready server pods by name.
func (k *kubelet) readyServers() map[string]string {
	ready := make(map[string]string)
	for uid, p := range k.pods {
		if p.isServer() && p.status.ready {
			ready[p.Metadata.Name] = uid
		}
	}
	return ready
}

func (k *kubelet) sync() {
	var list struct{ Items []pod }
	must(k.t, k.plane.call(http.MethodGet, namespacePath+"pods", nil, &list))
	for _, item := range list.Items {
		uid := item.Metadata.UID
		if k.pods[uid] == nil {
			k.pods[uid] = &runningPod{status: podStatus{phase: "Pending", readyChanged: time.Now()}}
		}
		p := k.pods[uid]
		switch p.pod = item; {
		case p.abandoned:
		case p.Metadata.DeletionTimestamp != "":
			k.terminate(p)
		case p.Spec.NodeName != "":
			k.supervise(p)
			k.report(p)
		}
	}
}

func (k *kubelet) terminate(p *runningPod) {
	delete(k.pods, p.Metadata.UID)
	if p.isServer() && p.status.ready {
		k.fewestReady = min(k.fewestReady, len(k.readyServers()))
	}
	if p.process != nil {
		p.process.stop(syscall.SIGTERM)
	}
	k.t.Logf("%s: %s is deleted, and %d servers are ready", time.Now().Format(time.TimeOnly), p.Metadata.Name, len(k.readyServers()))
	// The next sync repeats a request that fails.
	k.plane.call(http.MethodDelete, namespacePath+"pods/"+p.Metadata.Name, fields{"gracePeriodSeconds": 0, "preconditions": fields{"uid": p.Metadata.UID}}, nil)
}

// supervise starts, restarts and probes a pod's container.
func (k *kubelet) supervise(p *runningPod) {
	const backoff, probeGrace = 10 * time.Second, 10 * time.Second
	spec, s := p.Spec.Containers[0], &p.status
	s.running = p.process != nil && !p.process.exited()
	switch {
	case p.Metadata.Name == k.broken, k.images[spec.Image] == "":
		if s.running {
			p.process.stop(os.Kill)
		}
	case s.running:
	case p.process != nil && p.Spec.RestartPolicy == "Never":
		if s.phase = "Failed"; p.process.cmd.ProcessState.Success() {
			s.phase = "Succeeded"
		}
	case time.Since(p.launched) > backoff:
		k.launch(p)
	}
	passes := func(check probe) bool {
		ctx, cancel := context.WithTimeout(k.t.Context(), time.Second)
		defer cancel()
		return check == probe{} || k.probe(ctx, p.pod, check) == nil
	}
	s.started = s.running && (s.started || passes(spec.StartupProbe))
	ready := s.started && passes(spec.ReadinessProbe)
	if ready {
		p.passed = time.Now()
	}
	// A server's probe must fail several times.
	if ready = ready || p.isServer() && s.started && s.ready && time.Since(p.passed) < probeGrace; ready != s.ready {
		s.ready, s.readyChanged = ready, time.Now()
	}
}

func (k *kubelet) launch(p *runningPod) {
	for _, spec := range p.Spec.InitContainers {
		if out, err := k.container(k.t.Context(), p.pod, spec).CombinedOutput(); err != nil {
			k.t.Fatalf("init container of %s: %v: %s", p.Metadata.Name, err, out)
		}
	}
	cmd := k.container(k.t.Context(), p.pod, p.Spec.Containers[0])
	cmd.Path = k.images[p.Spec.Containers[0].Image]
	cmd.Args[0] = cmd.Path
	p.process, p.launched, p.status.phase = background(k.t, cmd), time.Now(), "Running"
}

func (k *kubelet) report(p *runningPod) {
	s := p.status
	if s == p.reported {
		return
	}
	state, ready := "waiting", "False"
	if s.running {
		state = "running"
	}
	if s.ready {
		ready = "True"
	}
	err := k.plane.call(http.MethodPatch, namespacePath+"pods/"+p.Metadata.Name+"/status", fields{"metadata": fields{"uid": p.Metadata.UID}, "status": fields{
		"phase":             s.phase,
		"conditions":        []fields{{"type": "Ready", "status": ready, "lastTransitionTime": s.readyChanged}},
		"containerStatuses": []fields{{"name": p.Spec.Containers[0].Name, "ready": s.ready, "started": s.started, "state": fields{state: fields{}}}},
	}}, nil)
	if err != nil {
		k.t.Log(err) // the pod may be gone
		return
	}
	p.reported = s
}

// await runs the pods until a condition holds.
func (k *kubelet) await(what string, done func() bool) {
	k.t.Helper()
	for begin := time.Now(); !done(); time.Sleep(250 * time.Millisecond) {
		if k.sync(); time.Since(begin) > 5*time.Minute {
			k.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func (k *kubelet) awaitReady(servers int) {
	k.t.Helper()
	k.await("the number of ready servers", func() bool { return len(k.readyServers()) == servers })
}

// observe runs the pods for a time in which something must not happen.
func (k *kubelet) observe(d time.Duration) {
	end := time.Now().Add(d)
	k.await("nothing", func() bool { return time.Now().After(end) })
}

// try runs a command line of helm or kubectl, and the pods meanwhile.
func (k *kubelet) try(line string) (out string, ok bool) {
	k.t.Helper()
	k.t.Logf("%s: %s", time.Now().Format(time.TimeOnly), line)
	args := strings.Fields(line)
	p := background(k.t, k.plane.command(args[0], args[1:]...))
	k.await(line, p.exited)
	return p.out.String(), p.cmd.ProcessState.Success()
}

// run is try for a command that must succeed.
func (k *kubelet) run(line string) string {
	k.t.Helper()
	out, ok := k.try(line)
	if !ok {
		k.t.Fatalf("%s: %s", line, out)
	}
	return out
}
