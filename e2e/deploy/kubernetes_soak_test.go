//go:build integration && deploy && soak

package deploy

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const (
	// latestCommit is the release from which a rolling upgrade works, and previousCommit the one before it.
	latestCommit   = "4b338f0"
	previousCommit = "4b36292"
	// firstChartCommit has chart 0.1, which leaves the update to Kubernetes.
	firstChartCommit = "9a75e2c"

	helmInstall = "helm install latchkey " + chart + " "
	helmUpgrade = "helm upgrade latchkey " + chart + " --reuse-values "
	awaitUpdate = "kubectl rollout status deployment/latchkey-updater"
)

// installReleased installs the chart of a commit with its own server, and returns the chart's path.
func (k *kubelet) installReleased(commit string) string {
	k.t.Helper()
	dir := k.t.TempDir()
	archive, released := filepath.Join(dir, "source.tar"), filepath.Join(dir, chart)
	k.images["released"] = filepath.Join(dir, "server")
	tool(k.t, "git", "archive", "--output", archive, commit)
	tool(k.t, "tar", "-xf", archive, "-C", dir)
	tool(k.t, "go", "build", "-C", dir, "-buildvcs=false", "-ldflags=-w", "-o", k.images["released"], "./cmd/latchkey")
	k.run("helm install latchkey " + released + " --set image=released --wait")
	return released
}

// upgradeWithOnePodDown keeps latchkey-0 down during an upgrade, and reports whether the other pods were left alone.
func (k *kubelet) upgradeWithOnePodDown(line string) bool {
	k.t.Helper()
	k.broken = podName(0)
	k.awaitReady(2)
	before := k.readyServers()
	k.run(line)
	k.observe(30 * time.Second)
	k.broken = ""
	return maps.Equal(before, k.readyServers())
}

func (k *kubelet) requireImage(image string, pods int) {
	k.t.Helper()
	got := k.run("kubectl get pods -l app.kubernetes.io/name=latchkey -o jsonpath={.items[*].spec.containers[0].image}")
	if strings.Count(got, image) != pods || len(k.readyServers()) != pods {
		k.t.Fatalf("%d pods are ready, and the images are %q; want %d of %s", len(k.readyServers()), got, pods, image)
	}
}

func (k *kubelet) requireQuorumKept() {
	k.t.Helper()
	if k.fewestReady < 2 {
		k.t.Fatalf("a deletion left %d pods ready", k.fewestReady)
	}
}

// The control for TestKubernetesUpgrade: under chart 0.1, an update with one pod down loses the quorum.
func TestKubernetesRollingUpdateLosesTheQuorum(t *testing.T) {
	k := newKubelet(t)
	released := k.installReleased(firstChartCommit)
	if k.upgradeWithOnePodDown("helm upgrade latchkey "+released+" --set image=released,podAnnotations.changed=once") || k.fewestReady > 1 {
		t.Error("the StatefulSet controller kept the quorum by itself")
	}
}

// An installation of the latest release upgrades while a pod is down, rolls back, and keeps its quorum throughout.
func TestKubernetesUpgrade(t *testing.T) {
	k := newKubelet(t)
	k.installReleased(latestCommit)
	l := &load{podRunner: k.podRunner}
	l.start()
	if !k.upgradeWithOnePodDown(helmUpgrade + "--set image=current,holdClusterVersion=true") {
		t.Fatal("the upgrade took a pod that the quorum needs")
	}
	k.run(awaitUpdate)
	k.requireImage("current", 3)
	l.check(t, 3)

	k.run("helm rollback latchkey 1 --wait")
	k.requireImage("released", 3)
	k.run(helmUpgrade + "--set image=current --wait")
	k.requireImage("current", 3)

	if !k.upgradeWithOnePodDown("kubectl rollout restart statefulset/latchkey") {
		t.Fatal("the restart took a pod that the quorum needs")
	}
	before := k.readyServers()
	k.run(awaitUpdate)
	if k.readyServers()[podName(1)] == before[podName(1)] {
		t.Error("the restart skipped a pod")
	}
	l.check(t, 3)
	k.requireQuorumKept()
}

// An upgrade repairs an installation that never ran. A wrong flag costs a running cluster only one pod.
func TestKubernetesRepair(t *testing.T) {
	k := newKubelet(t)
	k.run(helmInstall + "--set image=missing")
	k.observe(5 * time.Second)
	k.run(helmUpgrade + "--set image=current --wait")
	l := &load{podRunner: k.podRunner}
	l.start()
	k.run(helmUpgrade + "--set extraArgs={--no-such-flag}")
	k.awaitReady(2)
	k.observe(70 * time.Second) // longer than the updater's patience
	k.run("helm rollback latchkey --wait")
	k.requireImage("current", 3)
	l.check(t, 3)
	k.requireQuorumKept()
}

// Changing replicas is the whole procedure: with a new image, in a rollback, and on retained volumes.
// The test ends with the volume replacement of docs/operate/membership.md and the restore of docs/operate/disasters.md.
func TestKubernetesScaling(t *testing.T) {
	const values = "--set image=current,zoneFrom=node,zoneSpread=required,backup.claim=backups,backup.interval=5s,extraArgs={--replication-factor=3,--initial-splits=m}"
	k := newKubelet(t)
	k.run(helmInstall + values + " --wait")
	k.awaitZones()
	l := &load{podRunner: k.podRunner}
	l.start()
	k.run(helmUpgrade + "--set replicas=5,image=next --wait")
	k.requireImage("next", 5)
	l.check(t, 5)
	k.run("helm rollback latchkey --wait")
	k.requireImage("current", 3)
	l.check(t, 3)
	k.run(helmUpgrade + "--set replicas=4 --wait")
	l.check(t, 4)
	delete(k.volumes, "data-latchkey-1")
	k.run("kubectl delete pvc/data-latchkey-1 pod/latchkey-1")
	k.awaitReady(4)
	l.check(t, 4)
	k.requireQuorumKept()

	l.stop()
	restore := values + ",restoreFrom=" + k.awaitBackup()
	if out, _ := k.try(helmUpgrade + restore); !strings.Contains(out, "only for helm template") {
		t.Fatalf("a release accepted restoreFrom: %s", out)
	}
	k.run("helm uninstall latchkey")
	k.run("kubectl delete pvc -l app.kubernetes.io/name=latchkey,app.kubernetes.io/instance=latchkey")
	maps.DeleteFunc(k.volumes, func(claim, _ string) bool { return strings.HasPrefix(claim, "data-") })
	k.run("kubectl create -f " + k.plane.write("restore.yaml", k.run("helm template latchkey "+chart+" --show-only templates/restore.yaml "+restore)))
	const jobs = " job -l app.kubernetes.io/component=restore,app.kubernetes.io/instance=latchkey"
	k.run("kubectl wait --for condition=complete --timeout 1m" + jobs)
	k.run("kubectl delete" + jobs)
	k.run(helmInstall + values + " --wait")
	l.start()
	l.check(t, 3)
}

// Without a disruption budget or a pod to spare, an upgrade still finishes.
func TestKubernetesSmallClusters(t *testing.T) {
	k := newKubelet(t)
	k.run(helmInstall + "--set image=current,replicas=2 --wait")
	k.run(helmUpgrade + "--set image=next --wait")
	k.requireImage("next", 2)
	k.run(helmUpgrade + "--set image=current,replicas=1 --wait")
	k.requireImage("current", 1)
	takeLock(t, "--endpoints="+k.endpoint(0))
}

// The recovery of docs/operate/disasters.md, with a service account that Helm must own afterwards.
func TestKubernetesRecover(t *testing.T) {
	const values = "--set image=current,omitUserIDs=true,serviceAccount.annotations.role=backups"
	k := newKubelet(t)
	k.run(helmInstall + values + " --wait")
	l := &load{podRunner: k.podRunner}
	l.start()
	l.check(t, 3)
	l.stop()
	if out, _ := k.try(helmUpgrade + "--set recoverFrom={a}"); !strings.Contains(out, "only for helm template") {
		t.Fatalf("a release accepted recoverFrom: %s", out)
	}
	runJob := func(template, job, more string) {
		k.run("kubectl create -f " + k.plane.write(template, k.run("helm template latchkey "+chart+" --show-only templates/"+template+" "+values+more)))
		k.run("kubectl wait --for condition=complete --timeout 1m job/" + job)
	}
	k.run("helm uninstall latchkey --cascade foreground --wait")
	runJob("recover.yaml", "latchkey-recover", ",recoverFrom={data-latchkey-1,data-latchkey-2}")
	k.run("kubectl delete job/latchkey-recover")
	k.run("kubectl delete pvc -l app.kubernetes.io/name=latchkey,app.kubernetes.io/instance=latchkey")
	maps.DeleteFunc(k.volumes, func(claim, _ string) bool { return strings.HasPrefix(claim, "data-") })
	runJob("restore.yaml", "latchkey-0-restore", restoreRecovered)
	k.run("kubectl delete job,serviceaccount -l app.kubernetes.io/component=restore,app.kubernetes.io/instance=latchkey")
	k.run(helmInstall + values + " --wait")
	l.start()
	l.check(t, 3)
	k.run(helmUpgrade + "--set serviceAccount.annotations.role=another")
}
