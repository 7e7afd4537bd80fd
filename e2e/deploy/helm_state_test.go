//go:build integration && deploy

package deploy

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// liveSecret is the path of the Secret that the chart looks up.
const liveSecret = "/api/v1/namespaces/locks/secrets/latchkey-token"

// discovery has the responses that Helm needs before it looks up an object.
var discovery = map[string]string{
	"/version": `{"major":"1","minor":"34","gitVersion":"v1.34.0"}`,
	"/api":     `{"versions":["v1"]}`,
	"/apis": `{"groups":[{"name":"apps","versions":[{"groupVersion":"apps/v1","version":"v1"}]},
		{"name":"rbac.authorization.k8s.io","versions":[{"groupVersion":"rbac.authorization.k8s.io/v1","version":"v1"}]},
		{"name":"policy","versions":[{"groupVersion":"policy/v1","version":"v1"}]}]}`,
	"/api/v1": `{"groupVersion":"v1","resources":[{"name":"configmaps","kind":"ConfigMap","namespaced":true},
		{"name":"secrets","kind":"Secret","namespaced":true},{"name":"services","kind":"Service","namespaced":true},
		{"name":"serviceaccounts","kind":"ServiceAccount","namespaced":true}]}`,
	"/apis/apps/v1": `{"groupVersion":"apps/v1","resources":[{"name":"statefulsets","kind":"StatefulSet","namespaced":true},
		{"name":"deployments","kind":"Deployment","namespaced":true}]}`,
	"/apis/rbac.authorization.k8s.io/v1": `{"groupVersion":"rbac.authorization.k8s.io/v1","resources":[
		{"name":"roles","kind":"Role","namespaced":true},{"name":"rolebindings","kind":"RoleBinding","namespaced":true}]}`,
	"/apis/policy/v1": `{"groupVersion":"policy/v1","resources":[{"name":"poddisruptionbudgets","kind":"PodDisruptionBudget","namespaced":true}]}`,
}

// against returns the flags with which Helm looks up objects in a fake Kubernetes API. live has their JSON by path.
func against(t *testing.T, live map[string]string) []string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := discovery[r.URL.Path] + live[r.URL.Path]
		if body == "" {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, body)
	}))
	t.Cleanup(server.Close)
	config := filepath.Join(t.TempDir(), "kubeconfig")
	must(t, os.WriteFile(config, fmt.Appendf(nil,
		`{current-context: fake, contexts: [{name: fake, context: {cluster: fake}}], clusters: [{name: fake, cluster: {server: %q}}]}`, server.URL), 0o600))
	return []string{"--dry-run=server", "--kubeconfig=" + config, "--disable-openapi-validation", "--take-ownership"}
}

// No values let a mere majority of empty pods create a cluster, and scaling restarts no pod.
func TestHelmClusterState(t *testing.T) {
	for state, auto := range map[string]bool{"auto": true, "new": true, "existing": false} {
		objects := template(t, "clusterState="+state)
		pod := objects[setKey].Spec.Template
		if args := pod.Spec.Containers[0].Args; slices.Contains(args, "--initial-cluster-state=auto") != auto {
			t.Errorf("%s: arguments %q", state, args)
		}
		if got := objects["ConfigMap/latchkey"].Data["LATCHKEY_INITIAL_CLUSTER_STATE"]; got != "existing" {
			t.Errorf("%s: a pod without the flag starts with the state %q", state, got)
		}
		if diff := cmp.Diff(pod, template(t, "replicas=7,clusterState="+state, "--is-upgrade")[setKey].Spec.Template); diff != "" {
			t.Errorf("%s: scaling restarts the pods:\n%s", state, diff)
		}
	}
}

func TestHelmAllowsAnEmptyClusterOnlyOnRequest(t *testing.T) {
	for values, want := range map[string]bool{"replicas=3": false, "allowEmptyCluster=true": true, "allowEmptyCluster=true,backup.autoRestore=true,backup.claim=c": true} {
		args := template(t, values)[setKey].Spec.Template.Spec.Containers[0].Args
		if slices.Contains(args, "--allow-empty-cluster") != want {
			t.Errorf("%s: arguments %q", values, args)
		}
	}
}

// With --reuse-values, Helm omits the defaults of values that the previous chart lacked.
func TestHelmWithReleasedValues(t *testing.T) {
	const absent = "auth=null,backup=null,restoreFrom=null,deadMembers=null,holdClusterVersion=null,zoneSpread=null,zoneFrom=null,helpers=null," +
		"serviceAccount=null,omitUserIDs=null,extraEnv=null,extraVolumes=null,extraVolumeMounts=null"
	if diff := cmp.Diff(template(t, "tokenSecret=token"), template(t, "tokenSecret=token,clusterState=new,"+absent)); diff != "" {
		t.Error(diff)
	}
}

// Rendering the chart again must not replace the token: new pods would not recognize the cluster, and create another.
func TestHelmKeepsTheToken(t *testing.T) {
	if !template(t, "replicas=3")["Secret/latchkey-token"].Immutable {
		t.Error("a generated token can be replaced")
	}
	// Kubernetes rejects an update that makes a Secret mutable again, which a rollback to an earlier chart would be.
	for _, immutable := range []bool{false, true} {
		live := map[string]string{liveSecret: fmt.Sprintf(`{"apiVersion":"v1","kind":"Secret","immutable":%v,"data":{"token":"b2xk"}}`, immutable)}
		got := template(t, "replicas=3", append(against(t, live), "--is-upgrade")...)["Secret/latchkey-token"]
		if got.Data["token"] != "b2xk" || got.Immutable != immutable {
			t.Errorf("upgrade of a Secret (immutable: %v): %v, immutable: %v", immutable, got.Data, got.Immutable)
		}
	}
}

// TestKubernetesLostUpdater shows the effect.
func TestHelmUpdaterDoesNotAwaitItsPredecessor(t *testing.T) {
	if got := template(t, "replicas=3")["Deployment/latchkey-updater"].Spec.Strategy.Type; got != "RollingUpdate" {
		t.Errorf("the updater's strategy is %q", got)
	}
}

// The chart passes the flags for daily and weekly backups only on request.
func TestHelmBackupRetention(t *testing.T) {
	for values, want := range map[string]bool{"backup.keep=24": false, "backup.keepDaily=7,backup.keepWeekly=5": true} {
		args := strings.Join(template(t, "backup.url=s3://b,"+values)[setKey].Spec.Template.Spec.Containers[0].Args, " ")
		if strings.Contains(args, "--backup-keep-") != want || strings.Contains(args, "--backup-keep-daily=7 --backup-keep-weekly=5") != want {
			t.Errorf("%s: arguments %s", values, args)
		}
	}
}
