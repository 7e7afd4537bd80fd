//go:build integration && deploy && soak

package deploy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

const migrationScripts = "deploy/migrate/kubernetes"

// migration runs docs/operate/migration-kubernetes.md and its scripts against a StatefulSet of etcd.
type migration struct {
	*kubelet

	page    *harness.Page
	service *serviceProxy
}

func newMigration(t *testing.T) *migration {
	t.Helper()
	k := newKubelet(t)
	abs := func(path string) string {
		path, err := filepath.Abs(path)
		must(t, err)
		return path
	}
	var members []string
	for i := range 3 {
		members = append(members, k.addr(k.host(fmt.Sprint("etcd-", i)), "2379"))
	}
	page := harness.OpenPage(t, "operate/migration-kubernetes.md",
		chart, abs("../../"+chart), "127.0.0.1:23790,127.0.0.1:23791,127.0.0.1:23792", strings.Join(members, ","))
	page.IncludeScripts(migrationScripts)
	page.AddEtcd()
	k.images["etcd"] = filepath.Join(page.Bin, "etcd")
	kubectl, err := exec.LookPath("kubectl")
	must(t, err)
	must(t, os.Symlink(abs("testdata/kubectl.sh"), filepath.Join(page.Bin, "kubectl")))
	must(t, os.WriteFile(filepath.Join(page.Dir, "values.yaml"), []byte("image: current\nzoneFrom: node\n"), 0o600))
	page.Env = append(page.Env, "KUBECTL="+kubectl, "WORK_DIRS="+k.workDirs, "KUBECONFIG="+filepath.Join(k.plane.dir, "kubeconfig"))

	// etcd can form a cluster only if its pods start in parallel. The harder case for the page is a set that is ordered afterwards.
	k.run("kubectl create -f e2e/deploy/testdata/etcd.yaml")
	k.run("kubectl wait statefulset/etcd --for jsonpath={.status.readyReplicas}=3 --timeout 2m")
	k.run("kubectl delete statefulset etcd --cascade=orphan")
	k.run("kubectl apply -f " + k.plane.write("ordered.yaml", strings.Replace(read(t, "e2e/deploy/testdata/etcd.yaml"), "Parallel", "OrderedReady", 1)))
	return &migration{kubelet: k, page: page, service: newServiceProxy(k, "etcd")}
}

// during runs the pods and the Service until fn returns.
func (m *migration) during(what string, fn func() error) (err error) {
	m.t.Helper()
	done := make(chan error, 1)
	go func() { done <- fn() }()
	m.await(what, func() bool {
		m.service.update()
		return len(done) > 0
	})
	return <-done
}

// block runs commands of the page.
func (m *migration) block(name string, replace ...string) error {
	m.t.Helper()
	var out string
	err := m.during(name, func() (err error) {
		out, err = m.page.Try(name, replace...)
		return err
	})
	m.t.Logf("%s: %s ended: %s", time.Now().Format(time.TimeOnly), name, out)
	claims := m.run("kubectl get pvc -o name")
	maps.DeleteFunc(m.volumes, func(key, _ string) bool { return strings.HasPrefix(key, "data-") && !strings.Contains(claims, key) })
	return err
}

func (m *migration) requireFailure(want, block string, replace ...string) {
	m.t.Helper()
	if err := m.block(block, replace...); err == nil || !strings.Contains(err.Error(), want) {
		m.t.Fatalf("%s returned %v, want a failure with %q", block, err, want)
	}
}

// session opens a session through the Service, with clientv3's default backoff and TTL.
func (m *migration) session() *concurrency.Session {
	m.t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{m.service.Addr().String()}, Context: m.t.Context(), Logger: zap.NewNop()})
	must(m.t, err)
	m.t.Cleanup(func() { c.Close() })
	var s *concurrency.Session
	must(m.t, m.during("a session", func() (err error) {
		s, err = concurrency.NewSession(c)
		return err
	}))
	return s
}

// requireHeld waits for the session's next renewal, and checks that it still holds the lock with the same token.
func (m *migration) requireHeld(s *concurrency.Session, lock *concurrency.Mutex, token int64) {
	m.t.Helper()
	ctx, cancel := context.WithCancel(m.t.Context())
	defer cancel()
	must(m.t, m.during("a renewal", func() error {
		renewals, err := s.Client().KeepAlive(ctx, s.Lease()) // shares the session's renewals
		if err != nil || <-renewals == nil || s.Ctx().Err() != nil {
			return errors.Join(errors.New("the session has ended"), err)
		}
		resp, err := s.Client().Txn(ctx).If(lock.IsOwner(), clientv3.Compare(clientv3.CreateRevision(lock.Key()), "=", token)).Then(clientv3.OpPut("written", "")).Commit()
		if err == nil && !resp.Succeeded {
			return errors.New("the holder has lost its lock")
		}
		return err
	}))
	if err := concurrency.NewMutex(m.session(), "ledger").TryLock(ctx); !errors.Is(err, concurrency.ErrLocked) {
		m.t.Fatalf("a rival's TryLock returned %v", err)
	}
}

func TestKubernetesMigrationRefusesUnsuitableServices(t *testing.T) {
	m := newMigration(t)
	must(t, m.block("token"))
	recreate := func(spec string) {
		m.run("kubectl delete service etcd")
		m.run("kubectl create -f " + m.plane.write("service.yaml", "apiVersion: v1\nkind: Service\nmetadata: {name: etcd}\nspec: {selector: {app: etcd}, "+spec+"}"))
	}
	const port = "{name: etcd-client, port: 2379, targetPort: etcd-client}"
	for spec, want := range map[string]string{
		"type: ExternalName, externalName: etcd.invalid, ports: [" + port + "]": "has no cluster IP",
		"type: NodePort, ports: [" + port + "]":                                 "would change the port",
		"ports: [{name: client, port: 4001, targetPort: etcd-client}]":          "would change the port",
	} {
		recreate(spec)
		m.requireFailure(want, "rehearse")
	}

	recreate("clusterIP: None, ports: [" + port + ", {name: etcd-server, port: 2380, targetPort: etcd-server}]")
	for _, block := range []string{"rehearse", "validate", "stage", "move"} {
		m.requireFailure("has no cluster IP", block)
	}
	must(t, m.block("client-service"))
	must(t, m.block("rehearse"))
}

// The pods need not run, because the check reads only their specifications.
func TestKubernetesMigrationRefusesUnsuitablePods(t *testing.T) {
	plane := newControlPlane(t)
	page := harness.OpenPage(t, "operate/migration-kubernetes.md")
	page.Env = append(page.Env, "KUBECONFIG="+filepath.Join(plane.dir, "kubeconfig"))
	page.IncludeScripts(migrationScripts)
	kubectl := func(args ...string) {
		if out, err := plane.command("kubectl", args...).CombinedOutput(); err != nil {
			t.Fatalf("kubectl %q: %v: %s", args, err, out)
		}
	}
	manifest := read(t, "e2e/deploy/testdata/etcd.yaml")
	const probe = "          readinessProbe:"
	withoutClaims, _, _ := strings.Cut(manifest, "  volumeClaimTemplates:")
	for _, setup := range []struct{ want, manifest string }{
		{"has a preStop hook", strings.Replace(manifest, probe, "          lifecycle: {preStop: {exec: {command: [leave]}}}\n"+probe, 1)},
		{"probes /health,", strings.Replace(manifest, "?exclude=CORRUPT", "", 1)},
		{"probes /readyz,", strings.Replace(manifest, probe, "          livenessProbe: {httpGet: {path: /readyz, port: 2379}}\n"+probe, 1)},
		{"has no persistent volume", withoutClaims + "      volumes: [{name: data, emptyDir: {}}]\n"},
	} {
		file := plane.write("etcd.yaml", strings.ReplaceAll(setup.manifest, ": Delete", ": Retain"))
		kubectl("create", "-f", file)
		kubectl("wait", "pod/etcd-0", "--for=create")
		if _, err := page.Try("rehearse", "forward_ports", "false"); err == nil || !strings.Contains(err.Error(), setup.want) {
			t.Errorf("the rehearsal returned %v, want a failure with %q", err, setup.want)
		}
		kubectl("delete", "-f", file, "--cascade=orphan")
		kubectl("delete", "pod", "--all", "--force") // no kubelet confirms the deletion
	}
}

// A holder keeps its lock through a move that fails after etcd's stop, its cancellation, and a move that succeeds.
func TestKubernetesMigration(t *testing.T) {
	m := newMigration(t)
	m.page.Only(func(block string) bool { return block != "client-service" })
	for _, block := range []string{"token", "validate"} {
		must(t, m.block(block))
	}
	holder := m.session()
	lock := concurrency.NewMutex(holder, "ledger")
	must(t, lock.Lock(t.Context()))
	token := lock.Header().Revision
	must(t, m.block("rehearse"))

	must(t, m.block("stage"))
	m.requireFailure("interrupted", "move", "touch stopped", "echo interrupted; false")
	must(t, m.block("cancel"))
	m.requireHeld(holder, lock, token)

	must(t, m.block("stage"))
	must(t, m.block("move"))
	m.requireHeld(holder, lock, token)
	m.requireImage("current", 3)
	m.requireFailure("Latchkey may have started", "cancel")
	m.page.AllRun()

	must(t, lock.Unlock(t.Context()))
	next := concurrency.NewMutex(m.session(), "ledger")
	must(t, next.Lock(t.Context()))
	if got := next.Header().Revision; got <= token {
		t.Errorf("token %d follows token %d", got, token)
	}
	const onlyClaims = "persistentvolumeclaim/data-etcd-0\npersistentvolumeclaim/data-etcd-1\npersistentvolumeclaim/data-etcd-2\n"
	if left := m.run("kubectl get pod,pvc -l app=etcd -o name"); left != onlyClaims {
		t.Errorf("etcd has these objects, want only its claims:\n%s", left)
	}
	if sets := m.run("kubectl get statefulset -o name"); strings.Contains(sets, "etcd") {
		t.Errorf("etcd's StatefulSet exists:\n%s", sets)
	}
}
