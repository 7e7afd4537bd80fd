//go:build integration && deploy

package deploy

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// admin runs a subcommand against the first pod.
func (r *podRunner) admin(args ...string) string {
	r.t.Helper()
	bin, err := harness.Server()
	must(r.t, err)
	return string(tool(r.t, bin, append(args, "--endpoints="+r.endpoint(0))...))
}

// awaitZones waits until the cluster knows of nodes in all three zones.
func (r *podRunner) awaitZones() {
	r.t.Helper()
	eventually(r.t, func(context.Context) error {
		status := r.admin("placement", "status")
		if !strings.Contains(status, "zone-0") || !strings.Contains(status, "zone-1") || !strings.Contains(status, "zone-2") {
			return errors.New("a zone is missing:\n" + status)
		}
		return nil
	})
}

// awaitBackup waits for a scheduled backup that began after the call, and returns its path in a pod.
func (r *podRunner) awaitBackup() string {
	r.t.Helper()
	list := func() []string {
		paths, err := filepath.Glob(filepath.Join(r.volume("backups"), "*.db.sha256"))
		return harness.Must(r.t, paths, err)
	}
	old := list()
	var fresh []string
	eventually(r.t, func(context.Context) error {
		// The first new backup may have been in flight.
		if fresh = slices.DeleteFunc(list(), func(path string) bool { return slices.Contains(old, path) }); len(fresh) < 2 {
			return errors.New("no new backup")
		}
		return nil
	})
	return "/var/backups/latchkey/" + strings.TrimSuffix(filepath.Base(slices.Max(fresh)), ".sha256")
}

// damageLog kills a pod and truncates the files of its data shards' Raft log.
func (r *release) damageLog(ordinal int) {
	r.t.Helper()
	r.stop(ordinal, syscall.SIGKILL)
	must(r.t, filepath.WalkDir(filepath.Join(r.volume("data-"+podName(ordinal)), "data/raft/data"), func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		return os.Truncate(path, 10)
	}))
}

// changeToken upgrades to a new token and further values. It replaces the pods as the updater does, and waits until the check passes.
func (r *release) changeToken(values string) {
	r.t.Helper()
	bin, err := harness.Server()
	must(r.t, err)
	check := func(args ...string) {
		eventually(r.t, func(ctx context.Context) error {
			if out, err := exec.CommandContext(ctx, bin, append(args, "--endpoints="+r.endpoint(0))...).CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	r.objects["Secret/next"] = object{Data: map[string]string{"token": base64.StdEncoding.EncodeToString([]byte("next\n"))}}
	must(r.t, r.upgrade("tokenSecret=next,changeToken=true,"+values))
	for i := r.replicas() - 1; i >= 0; i-- {
		check("check", "--stop", podName(i))
		r.stop(i, syscall.SIGTERM)
		r.startAll()
	}
	check("check")
}

// Under lock load, a release grows, shrinks, loses a volume, repairs a pod, changes its token and is restored from a scheduled backup.
func TestHelmLifecycle(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "replicas=1,extraArgs={--initial-splits=m},backup.claim=backups,backup.interval=2s")
	r.startAll()
	l := &load{podRunner: r.podRunner}
	l.start()
	l.check(t, 1)
	for _, values := range []string{"replicas=3", "replicas=7", "replicas=3"} {
		must(t, r.upgrade(values))
		l.check(t, r.replicas())
	}
	r.awaitZones()

	// The pod that created the cluster is the likeliest to create another.
	r.loseVolume(0)
	r.startAll()
	l.check(t, 3)

	r.damageLog(1)
	r.startAll()
	l.check(t, 3)

	r.changeToken("holdClusterVersion=true,deadMembers.removeAfter=1h")
	l.check(t, 3)

	backedUp := l.writes()
	backup := r.awaitBackup()
	l.stop()
	l.written = backedUp
	jobs := template(t, r.values+",restoreFrom="+backup, "--show-only=templates/restore.yaml")
	for i := range 3 {
		r.loseVolume(i)
	}
	for i := range 3 {
		must(t, r.runJob(jobs["Job/"+podName(i)+"-restore"]))
	}
	// The first Job was killed before it wrote the identity, and the second before it could exit.
	must(t, os.Remove(filepath.Join(r.volume("data-"+podName(0)), "data", "node.json")))
	for i := range 2 {
		job := jobs["Job/"+podName(i)+"-restore"]
		if job.Spec.BackoffLimit == 0 {
			t.Errorf("%s does not retry", job.Metadata.Name)
		}
		must(t, r.runJob(job))
	}
	r.startAll()
	l.start()
	l.check(t, 3)
}

// restoreRecovered has the values with which docs/operate/disasters.md restores the result of a recovery.
const restoreRecovered = ",replicas=1,backup.url=,backup.claim=latchkey-recovered,restoreFrom=/var/backups/latchkey/recovered.db"

// A release recovers from its last volume, after a change of its token. Each token ends in a newline, as a Secret from a file does.
func TestHelmRecover(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "tokenSecret=own,holdClusterVersion=true,backup.claim=backups,extraArgs={--initial-splits=m,--replication-factor=3}")
	r.objects["Secret/own"] = object{Data: map[string]string{"token": base64.StdEncoding.EncodeToString([]byte("secret\n"))}}
	r.startAll()
	l := &load{podRunner: r.podRunner}
	l.start()
	l.check(t, 3)
	r.changeToken("replicas=3")
	replicated := l.writes()
	l.check(t, 3)
	l.stop()
	l.written = replicated
	r.loseVolume(0)
	r.loseVolume(1)

	job := render(t, r.values+",recoverFrom={data-latchkey-2},recoverArgs={--drop-damaged}", "--show-only=templates/recover.yaml")["Job/latchkey-recover"]
	if r.runJob(job) == nil {
		t.Fatal("the Job read the volume of a running pod")
	}
	r.stop(2, syscall.SIGTERM)
	must(t, r.runJob(job))
	delete(r.volumes, "data-latchkey-2")
	must(t, r.runJob(template(t, r.values+restoreRecovered, "--show-only=templates/restore.yaml")[restoreJob]))
	r.startAll()
	l.start()
	l.check(t, 3)
}
