package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestZoneFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "zone")
	for _, test := range []struct{ content, flag, zone, err string }{
		{content: "eu-1a\n", zone: "eu-1a"},
		{content: ""},
		{content: "a\nb", err: "control characters"},
		{content: "a", flag: "--zone=b", err: "mutually exclusive"},
		{flag: "--zone-file=missing", err: "read --zone-file"},
	} {
		if err := os.WriteFile(path, []byte(test.content), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := Parse(append([]string{"--zone-file", path}, strings.Fields(test.flag)...), nil)
		if (err == nil) != (test.err == "") || err != nil && !strings.Contains(err.Error(), test.err) {
			t.Errorf("%+v: %v", test, err)
		} else if err == nil && c.Zone != test.zone {
			t.Errorf("%+v: zone %q", test, c.Zone)
		}
	}
}
