//go:build integration && deploy

package deploy

import (
	"testing"

	"sigs.k8s.io/yaml"
)

func TestHelmLimitsMemory(t *testing.T) {
	for values, want := range map[string]string{
		"replicas=3":                                                "4Gi",
		"resources.requests.memory=4Gi":                             "4Gi",
		"resources.requests.memory=4097Mi":                          "",
		"resources.requests.memory=4.5G":                            "",
		"resources.requests.memory=5000000000":                      "",
		"resources.requests=null":                                   "4Gi",
		"resources.limits.memory=null":                              "",
		"resources=null":                                            "",
		"resources.requests.memory=8Gi,resources.limits.memory=9Gi": "9Gi",
	} {
		var set struct {
			Spec struct {
				Template struct {
					Spec struct {
						Containers []struct {
							Resources struct{ Limits map[string]string }
						}
					}
				}
			}
		}
		must(t, yaml.Unmarshal(tool(t, "helm", "template", "latchkey", chart, "--show-only=templates/statefulset.yaml", setValues+values), &set))
		if got := set.Spec.Template.Spec.Containers[0].Resources.Limits["memory"]; got != want {
			t.Errorf("%s: the memory limit is %q, want %q", values, got, want)
		}
	}
}
