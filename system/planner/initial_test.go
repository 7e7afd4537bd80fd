package planner

import (
	"strings"
	"testing"
)

func TestInitialPlacementSurvivesAZone(t *testing.T) {
	for _, zones := range []string{"abc", "aabc", "aabbc", "aabbcc", "abcabc", "aaabbcc", "aaabbbcc", "aaabbbccc", "aabbccdd", "aaaabbbbcccc"} {
		c := cluster(len(zones))
		c.zones(zones)
		all := Initial(c, 12)
		for _, storing := range all {
			if len(storing) != 3 || (&planning{Cluster: c}).exposed(storing) {
				t.Errorf("%s: a shard is on %v", zones, storing)
			}
		}
		c = cluster(len(zones), all...)
		c.zones(zones)
		for _, step := range Make(c).Steps {
			if !strings.Contains(step.Reason, "carries") {
				t.Errorf("%s: the planner disagrees: %+v", zones, step)
			}
		}
	}
}
