package config

import (
	"reflect"
	"regexp"
	"strings"
	"testing"
)

// Passing the default that --help-all or the reference shows is the same as omitting the flag.
func TestDisplayedDefaults(t *testing.T) {
	var help strings.Builder
	if err := WriteFullHelp(&help); err != nil {
		t.Fatal(err)
	}
	// --listen-client-urls requires this flag, whatever its value.
	const advertise = "--advertise-client-urls=http://localhost:2379"
	want := parse(t, nil)
	for source, defaults := range map[string][][]string{
		"--help-all":    regexp.MustCompile(`(?m)^  (--\S+) '(.*)'$`).FindAllStringSubmatch(help.String(), -1),
		"the reference": regexp.MustCompile("(?m)^\\| `(--\\S+)` \\| `(.*?)` \\|").FindAllStringSubmatch(reference(), -1),
	} {
		if len(defaults) < 40 {
			t.Errorf("%s shows only %d defaults", source, len(defaults))
		}
		for _, d := range defaults {
			arg := d[1] + "=" + d[2]
			if got, err := Parse([]string{advertise, arg}, nil); err != nil {
				t.Errorf("%s shows the default %s: %v", source, arg, err)
			} else if !reflect.DeepEqual(got, want) { //nolint:govet // a configuration that parses holds no errors
				t.Errorf("%s shows the default %s, which differs from omitting the flag", source, arg)
			}
		}
	}
}
