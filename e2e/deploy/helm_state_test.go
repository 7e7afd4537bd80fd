//go:build integration && deploy

package deploy

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Paths of the live objects that the chart looks up.
const (
	liveConfigMap   = "/api/v1/namespaces/locks/configmaps/latchkey"
	liveSecret      = "/api/v1/namespaces/locks/secrets/latchkey-token"
	liveClaim       = "/api/v1/namespaces/locks/persistentvolumeclaims/data-latchkey-"
	liveStatefulSet = "/apis/apps/v1/namespaces/locks/statefulsets/latchkey"
)

// discovery has the responses that Helm needs before it looks up an object.
var discovery = map[string]string{
	"/version": `{"major":"1","minor":"34","gitVersion":"v1.34.0"}`,
	"/api":     `{"versions":["v1"]}`,
	"/apis": `{"groups":[{"name":"apps","versions":[{"groupVersion":"apps/v1","version":"v1"}]},
		{"name":"policy","versions":[{"groupVersion":"policy/v1","version":"v1"}]}]}`,
	"/api/v1": `{"groupVersion":"v1","resources":[{"name":"configmaps","kind":"ConfigMap","namespaced":true},
		{"name":"secrets","kind":"Secret","namespaced":true},{"name":"services","kind":"Service","namespaced":true},
		{"name":"persistentvolumeclaims","kind":"PersistentVolumeClaim","namespaced":true}]}`,
	"/apis/apps/v1":   `{"groupVersion":"apps/v1","resources":[{"name":"statefulsets","kind":"StatefulSet","namespaced":true}]}`,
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

// Only an installation, or an upgrade that repairs one, lets pods with empty volumes create a cluster.
func TestHelmClusterState(t *testing.T) {
	installed := template(t, "replicas=3")
	running := func(state, status string) map[string]string {
		return map[string]string{
			liveConfigMap: fmt.Sprintf(`{"apiVersion":"v1","kind":"ConfigMap","data":{"LATCHKEY_INITIAL_CLUSTER":%q,"LATCHKEY_INITIAL_CLUSTER_STATE":%q}}`,
				installed["ConfigMap/latchkey"].Data["LATCHKEY_INITIAL_CLUSTER"], state),
			liveStatefulSet: `{"apiVersion":"apps/v1","kind":"StatefulSet","status":{` + status + `}}`,
		}
	}
	const claim = `{"apiVersion":"v1","kind":"PersistentVolumeClaim"}`
	retained := map[string]string{liveClaim + "0": claim, liveClaim + "1": claim, liveClaim + "2": claim}
	for _, test := range []struct {
		name, values string
		upgrade      bool
		// live is nil if Helm has no Kubernetes API.
		live map[string]string
		want string
	}{
		{"installation", "replicas=3", false, map[string]string{}, "new"},
		{"installation that joins", "clusterState=existing", false, nil, "existing"},
		{"installation on retained volumes", "replicas=3", false, retained, "new"},
		{"larger installation on retained volumes", "replicas=7", false, retained, "existing"},
		{"upgrade without lookups", "replicas=7", true, nil, "existing"},
		{"upgrade", "replicas=3", true, running("new", `"readyReplicas":3`), "existing"},
		{"upgrade to seven", "replicas=7,clusterState=new", true, running("new", `"readyReplicas":3`), "existing"},
		{"upgrade to seven during an outage", "replicas=7", true, running("new", ""), "existing"},
		{"second upgrade during an outage", "replicas=3", true, running("existing", ""), "existing"},
		{"upgrade before any pod has started", "replicas=3", true, running("new", ""), "new"},
		{"upgrade before the last pod has started", "replicas=3", true, running("new", `"readyReplicas":2`), "new"},
	} {
		t.Run(test.name, func(t *testing.T) {
			flags := []string{fmt.Sprint("--is-upgrade=", test.upgrade)}
			if test.live != nil {
				flags = append(flags, against(t, test.live)...)
			}
			objects := template(t, test.values, flags...)
			if got := objects["ConfigMap/latchkey"].Data["LATCHKEY_INITIAL_CLUSTER_STATE"]; got != test.want {
				t.Errorf("state %q, want %q", got, test.want)
			}
			if diff := cmp.Diff(installed["StatefulSet/latchkey"].Spec.Template, objects["StatefulSet/latchkey"].Spec.Template); diff != "" {
				t.Errorf("the pods restart:\n%s", diff)
			}
		})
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
