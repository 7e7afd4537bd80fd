//go:build integration && deploy && soak

package deploy

import (
	"maps"
	"strings"
	"testing"
	"time"
)

// The commands of "Upgrade with a full stop" in docs/operate/kubernetes.md.
const (
	fullStopValues     = "--set image=current,holdClusterVersion=false"
	deleteAllPods      = "delete pod -l app.kubernetes.io/name=latchkey,app.kubernetes.io/instance=latchkey --wait=false"
	clearRollingUpdate = `patch statefulset latchkey --type merge -p '{"spec":{"updateStrategy":{"rollingUpdate":null}}}'`
)

// runDocumented runs a kubectl command after it has checked that the page shows it.
func (k *kubelet) runDocumented(args string) {
	k.t.Helper()
	if !strings.Contains(read(k.t, "docs/operate/kubernetes.md"), "kubectl -n locks "+args) {
		k.t.Fatalf("the page lacks the command %s", args)
	}
	k.run("kubectl " + strings.ReplaceAll(args, "'", ""))
}

// installWithWrites installs a release and runs a load for a while. It returns the stopped load.
func (k *kubelet) installWithWrites(commit string) *load {
	k.t.Helper()
	k.installReleased(commit)
	k.awaitReady(3)
	l := &load{podRunner: k.podRunner}
	l.start()
	l.check(k.t, 3)
	l.stop()
	return l
}

// stopAllPods deletes the pods together, and waits until a number of new ones are ready.
func (k *kubelet) stopAllPods(ready int) {
	k.t.Helper()
	old := k.readyServers()
	k.runDocumented(deleteAllPods)
	k.await("the new pods", func() bool {
		now := k.readyServers()
		maps.DeleteFunc(now, func(name, uid string) bool { return old[name] == uid })
		return len(now) == ready
	})
}

// The updater stalls at its first pod and leaves the old cluster serving. Deleting all pods completes the upgrade.
func TestKubernetesFullStop(t *testing.T) {
	k := newKubelet(t)
	l := k.installWithWrites(previousCommit)
	k.run(helmUpgrade + fullStopValues)
	k.awaitReady(2)
	old := k.readyServers()
	k.observe(70 * time.Second) // longer than the updater's patience
	if now := k.readyServers(); !maps.Equal(old, now) {
		t.Fatalf("the ready pods changed from %v to %v while a new pod could not start", old, now)
	}
	takeLock(t, "--endpoints="+k.endpoint(0))

	k.stopAllPods(3)
	k.run(awaitUpdate)
	k.requireImage("current", 3)
	l.start()
	l.check(t, 3)
}

// A majority of the pods completes a full stop, even from the first chart. The dead member returns with its data.
func TestKubernetesFullStopWithADeadMember(t *testing.T) {
	k := newKubelet(t)
	l := k.installWithWrites(firstChartCommit)
	k.broken = podName(0)
	k.awaitReady(2)
	k.runDocumented(clearRollingUpdate)
	k.run(helmUpgrade + fullStopValues)
	k.stopAllPods(2)
	takeLock(t, "--endpoints="+k.endpoint(1))

	k.broken = ""
	k.run(awaitUpdate)
	k.requireImage("current", 3)
	l.start()
	l.check(t, 3)
}
