//go:build integration && deploy && soak

package deploy

import (
	"context"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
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
	// workDirs has a link JOB.CONTAINER to the working directory of each started init container.
	workDirs string
	// fewestReady is the lowest number of ready servers that the deletion of a ready server has left.
	fewestReady int
}

type runningPod struct {
	pod

	process *process
	// inits has the init containers that have started.
	inits []*process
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
	// waiting is the reason why the container cannot start.
	waiting      string
	readyChanged time.Time
}

func newKubelet(t *testing.T) *kubelet {
	t.Helper()
	bin, err := harness.Server()
	must(t, err)
	k := &kubelet{
		podRunner: newPodRunner(t), plane: newControlPlane(t), images: map[string]string{"current": bin, "next": bin},
		pods: make(map[string]*runningPod), fewestReady: maxPods, workDirs: t.TempDir(),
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
	for _, container := range append(p.inits, p.process) {
		if container != nil {
			// A real kubelet also grants at least two seconds.
			kill := time.AfterFunc(time.Duration(max(p.Metadata.DeletionGracePeriodSeconds, 2))*time.Second, func() { container.stop(os.Kill) })
			container.stop(syscall.SIGTERM)
			kill.Stop()
		}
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

// launch starts a pod's container after its init containers have finished and its Secrets exist.
func (k *kubelet) launch(p *runningPod) {
	if !k.initialize(p) {
		return
	}
	spec := p.Spec.Containers[0]
	for _, e := range spec.Env {
		if name := e.ValueFrom.SecretKeyRef.Name; name != "" && k.plane.call(http.MethodGet, namespacePath+"secrets/"+name, nil, nil) != nil {
			p.status.waiting = "CreateContainerConfigError"
			return
		}
	}
	p.process, p.launched = k.start(p, spec), time.Now()
	p.status.phase, p.status.waiting = "Running", ""
}

// initialize starts the next init container, and reports whether all have finished.
func (k *kubelet) initialize(p *runningPod) bool {
	for i, spec := range p.Spec.InitContainers {
		if i == len(p.inits) {
			p.inits = append(p.inits, k.start(p, spec))
			if job := p.Metadata.Labels["job-name"]; job != "" {
				link := filepath.Join(k.workDirs, job+"."+spec.Name)
				must(k.t, os.RemoveAll(link))
				must(k.t, os.Symlink(p.inits[i].cmd.Dir, link))
			}
		}
		if !p.inits[i].exited() {
			return false
		}
		if !p.inits[i].cmd.ProcessState.Success() {
			k.t.Fatalf("init container of %s: %s", p.Metadata.Name, &p.inits[i].out)
		}
	}
	return true
}

// start runs a container's image, or the host's program if the container has a command.
func (k *kubelet) start(p *runningPod, spec containerSpec) *process {
	cmd := k.container(k.t.Context(), p.pod, spec)
	if cmd.Path = k.images[spec.Image]; len(spec.Command) > 0 {
		path, err := exec.LookPath(spec.Command[0])
		must(k.t, err)
		cmd.Path = path
	}
	cmd.Args[0] = cmd.Path
	return background(k.t, cmd)
}

func (k *kubelet) report(p *runningPod) {
	s := p.status
	if s == p.reported {
		return
	}
	state, ready := fields{"waiting": fields{"reason": s.waiting}}, "False"
	if s.running {
		state = fields{"running": fields{}}
	}
	if s.ready {
		ready = "True"
	}
	err := k.plane.call(http.MethodPatch, namespacePath+"pods/"+p.Metadata.Name+"/status", fields{"metadata": fields{"uid": p.Metadata.UID}, "status": fields{
		"phase":             s.phase,
		"conditions":        []fields{{"type": "Ready", "status": ready, "lastTransitionTime": s.readyChanged}},
		"containerStatuses": []fields{{"name": p.Spec.Containers[0].Name, "ready": s.ready, "started": s.started, "state": state}},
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
