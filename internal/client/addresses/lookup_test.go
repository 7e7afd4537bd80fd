package addresses

import "testing"

func TestName(t *testing.T) {
	for endpoint, want := range map[string]string{
		"nodes.test:2379":          "nodes.test",
		"https://nodes.test:2379/": "nodes.test",
		"10.0.0.1:2379":            "",
		"http://[::1]:2379":        "",
		"unix://socket:2379":       "",
		"unixs:socket":             "",
	} {
		if got := Name(endpoint); got != want {
			t.Errorf("%s has the name %q, want %q", endpoint, got, want)
		}
	}
}
