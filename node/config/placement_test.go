package config

import (
	"strings"
	"testing"
)

func TestPlacementFlags(t *testing.T) {
	for args, want := range map[string]string{
		"--replication-factor=1 --zone=eu-1a":                     "",
		"--replication-factor=3 --initial-cluster-state=existing": "",
		"--replication-factor=3":                                  "--initial-cluster has only 1",
		"--replication-factor=-1":                                 "whole number",
		"--zone=a\x1bb":                                           "--zone must be",
		"--zone=\xff":                                             "--zone must be",
		"--zone=" + strings.Repeat("z", maxZone+1):                "--zone must be",
	} {
		_, err := Parse(append(strings.Fields(args), "--data-dir", t.TempDir()), nil)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", args, err, want)
		}
	}
}
