//go:build integration && deploy && soak

package deploy

import (
	"os"
	"testing"
)

// abandonUpdater kills the ready updater and leaves its pod in a phase. No kubelet confirms the pod's deletion.
func (k *kubelet) abandonUpdater(phase string) {
	k.t.Helper()
	k.await("a ready updater", func() bool {
		for _, p := range k.pods {
			if p.Spec.Containers[0].Name == "updater" && p.status.ready {
				p.process.stop(os.Kill)
				p.abandoned, p.status = true, podStatus{phase: phase, readyChanged: p.status.readyChanged}
				k.report(p)
				return true
			}
		}
		return false
	})
}

// Neither an evicted updater nor one on a dead machine blocks an upgrade.
func TestKubernetesLostUpdater(t *testing.T) {
	const wait = " --wait --timeout 2m"
	k := newKubelet(t)
	k.run(helmInstall + "--set image=current" + wait)
	// The first upgrade waits as Helm 3 does.
	for _, upgrade := range []struct{ image, flags string }{{"next", " --wait=legacy"}, {"current", ""}} {
		k.abandonUpdater("Failed")  // evicted by its kubelet
		k.abandonUpdater("Running") // on a dead machine
		k.run(helmUpgrade + "--set image=" + upgrade.image + wait + upgrade.flags)
		k.requireImage(upgrade.image, 3)
	}
	k.requireQuorumKept()
}

// Updaters may overlap, so several must replace the pods as safely as one.
func TestKubernetesConcurrentUpdaters(t *testing.T) {
	k := newKubelet(t)
	k.run(helmInstall + "--set image=current --wait")
	k.run("kubectl scale deployment/latchkey-updater --replicas=3")
	k.run(awaitUpdate)
	k.run("kubectl set image statefulset/latchkey latchkey=next")
	k.awaitReady(2)
	k.await("the updaters to notice", func() bool {
		return k.run("kubectl get deployment/latchkey-updater -o jsonpath={.status.readyReplicas}") == ""
	})
	k.run(awaitUpdate)
	k.requireImage("next", 3)
	k.requireQuorumKept()
}
