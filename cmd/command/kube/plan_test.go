package kube

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// fixture returns a StatefulSet with a pod for each word. A pod is outdated and has been ready for an hour, unless its word says otherwise.
func fixture(words string) (*statefulSet, []*pod) {
	set := &statefulSet{Metadata: metadata{Name: "db"}}
	set.Spec.MinReadySeconds, set.Status.UpdateRevision = 30, "new"
	var pods []*pod
	for i, word := range strings.Fields(words) {
		set.Spec.Replicas++
		has := func(trait string) bool { return strings.Contains(word, trait) }
		p := &pod{Metadata: metadata{Name: fmt.Sprint("db-", i), UID: "u", ResourceVersion: "7"}}
		ready := condition{"Ready", "True", time.Now().Add(-time.Hour)}
		server := containerStatus{Name: serverContainer, Started: !has("crashed") && !has("starting")}
		if server.Ready = server.Started && !has("unready"); !server.Ready || has("unreachable") {
			ready.Status = "False"
		}
		if !has("crashed") {
			server.State.Running = &struct{}{}
		}
		if has("just") {
			ready.LastTransitionTime = time.Now()
		}
		if has("new") {
			p.Metadata.Labels = map[string]string{"controller-revision-hash": "new"}
		}
		if has("terminating") {
			p.Metadata.DeletionTimestamp = time.Now()
		}
		if !has("pending") {
			p.Status.Conditions, p.Status.ContainerStatuses = []condition{ready}, []containerStatus{{Name: "sidecar"}, server}
		}
		if !has("missing") {
			pods = append(pods, p)
		}
	}
	return set, pods
}

func TestNextPod(t *testing.T) {
	for words, want := range map[string]string{
		"new new new":                           "complete",
		"new-just new new":                      "",
		"old":                                   "db-0",
		"old old":                               "db-1",
		"old old old":                           "db-2",
		"old old new":                           "db-1",
		"old old new-just":                      "",
		"just-unready old old":                  "db-0",
		"new-unready old old":                   "",
		"new-pending old old":                   "",
		"missing old old":                       "",
		"terminating old old":                   "",
		"old old new-crashed":                   "",
		"unready crashed new-crashed":           "",
		"just-unready just-crashed new-unready": "",
		"crashed crashed crashed":               "db-2",
		"crashed crashed new-just-unready":      "db-1",
		"crashed crashed new-pending":           "db-1",
		"pending pending pending":               "db-2",
		"crashed unready unready":               "db-0",
		"unready unready unready":               "db-2",
		"unready unready new-just-unready":      "",
		"unready unready new-unready":           "db-1",
		"unready unready terminating-unready":   "",
		"unready unready missing":               "",
		"unreachable unreachable unreachable":   "",
		"old old old unready starting":          "",
		"old old old crashed crashed":           "db-4",
	} {
		set, pods := fixture(words)
		r, got := survey(set, pods, time.Now()), ""
		p, reason := r.next()
		if p != nil {
			got = p.Metadata.Name
		} else if r.complete() {
			got = "complete"
		}
		if got != want {
			t.Errorf("%s: %q (%s), want %q", words, got, reason, want)
		}
	}
}
