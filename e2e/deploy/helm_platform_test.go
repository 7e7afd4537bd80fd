//go:build integration && deploy

package deploy

import (
	"fmt"
	"strings"
	"testing"
)

const restoreJob = "Job/latchkey-0-restore"

func TestHelmExtrasReachServersAndRestoreJobs(t *testing.T) {
	objects := render(t, "restoreFrom=s3://b/x.db,backup.url=s3://b,extraVolumes[0].name=ca,extraVolumes[0].secret.secretName=private-ca,"+
		"extraVolumeMounts[0].name=ca,extraVolumeMounts[0].mountPath=/etc/s3,extraEnv[0].name=SSL_CERT_DIR,extraEnv[0].value=/etc/s3")
	for _, key := range []string{setKey, restoreJob} {
		spec := fmt.Sprint(objects[key].Spec.Template.Spec)
		for _, want := range []string{"{ca {private-ca}", "{ca /etc/s3", "{SSL_CERT_DIR /etc/s3"} {
			if !strings.Contains(spec, want) {
				t.Errorf("%s lacks %s: %s", key, want, spec)
			}
		}
	}
}

func TestHelmServiceAccount(t *testing.T) {
	const role = "serviceAccount.annotations.role=backups"
	for values, want := range map[string]struct {
		name    string
		created bool
	}{
		"replicas=3":                 {"", false},
		role:                         {"latchkey", true},
		"zoneFrom=node":              {"latchkey", true},
		"serviceAccount.create=true": {"latchkey", true},

		"serviceAccount.name=own,zoneFrom=node":                      {"own", false},
		"serviceAccount.name=own,serviceAccount.create=true," + role: {"own", true},
	} {
		values += ",backup.url=s3://b"
		// A restore runs while no release is installed, so it needs its own copy of the account.
		release, restore := render(t, values), template(t, values+",restoreFrom=s3://b/x.db", "--show-only=templates/restore.yaml")
		for key, objects := range map[string]map[string]object{setKey: release, restoreJob: restore} {
			account, created := objects["ServiceAccount/"+want.name]
			annotated := account.Metadata.Annotations["role"] == "backups"
			if name := objects[key].Spec.Template.Spec.ServiceAccountName; name != want.name || created != want.created || annotated != strings.Contains(values, role) {
				t.Errorf("%s: %s has the account %q (created: %v, annotated: %v)", values, key, name, created, annotated)
			}
		}
		if binding, ok := release["ClusterRoleBinding/locks:latchkey:zone"]; strings.Contains(values, "zoneFrom") && (!ok || binding.Subjects[0].Name != want.name) {
			t.Errorf("%s: %v may read the zone", values, binding.Subjects)
		}
	}
}

func TestHelmOmitsUserIDs(t *testing.T) {
	for _, omit := range []bool{false, true} {
		text := string(tool(t, "helm", "template", chart, fmt.Sprint(setValues, "zoneFrom=node,restoreFrom=x,recoverFrom={a},omitUserIDs=", omit)))
		pods := strings.Count(text, " containers:")
		for field, present := range map[string]bool{"runAsNonRoot: true": true, "runAsUser:": !omit, "runAsGroup:": !omit, "fsGroup:": !omit} {
			if n := strings.Count(text, field); present && n != pods || !present && n != 0 {
				t.Errorf("omitUserIDs=%v: %d of %d pods have %s", omit, n, pods, field)
			}
		}
	}
}
