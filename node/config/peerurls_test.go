package config

import (
	"strings"
	"testing"
)

func TestInitialClusterComparesAddresses(t *testing.T) {
	const long = "http://[0:0:0:0:0:0:0:1]:2380"
	flags := []string{"--name=a", "--initial-advertise-peer-urls=http://[::1]:2380"}
	c, err := Parse(append(flags, "--initial-cluster=a="+long), nil)
	if err != nil {
		t.Fatal(err)
	}
	// The member ID derives from this spelling, which the other nodes have too.
	if got := c.InitialCluster["a"].String(); got != long {
		t.Errorf("the node is listed at %s, want %s", got, long)
	}
	_, err = Parse(append(flags, "--initial-cluster=a=http://[::1]:2380,b="+long), nil)
	if err == nil || !strings.Contains(err.Error(), "for two nodes") {
		t.Errorf("two nodes at one address: %v", err)
	}
}

func TestSpellingsOfURLs(t *testing.T) {
	for _, tc := range []struct {
		a, b        string
		same, share bool
	}{
		{"http://[::1]:1", "http://[0:0:0:0:0:0:0:1]:1", true, true},
		{"https://[2001:DB8::A]:1", "https://[2001:0db8:0::a]:1", true, true},
		{"http://[::ffff:10.0.0.1]:1", "http://10.0.0.1:1", true, true},
		{"http://[fe80::01%25eth0]:1", "http://[fe80::1%25eth0]:1", true, true},
		{"HTTP://Node.Example:01", "http://node.example:1", true, true},
		{"http://B:1,http://a:1", "http://A:1,http://b:1", true, true},
		{"http://u:p@a:1", "http://a:1", true, true},
		{"nonsense", "nonsense", true, true},
		{"http://a:1,http://b:1", "http://B:1", false, true},
		{"http://[fe80::1%25eth0]:1", "http://[fe80::1%25ETH0]:1", false, false},
		{"http://[::1]:1", "http://127.0.0.1:1", false, false},
		{"http://localhost:1", "http://127.0.0.1:1", false, false},
		{"http://a.:1", "http://a:1", false, false},
		{"http://\u212a:1", "http://k:1", false, false},
		{"http://a:1", "https://a:1", false, false},
		{"http://a:1", "http://a:2", false, false},
		{"unix://A:1", "unix://a:1", false, false},
	} {
		a, b := strings.Split(tc.a, ","), strings.Split(tc.b, ",")
		if same, share := SameURLs(a, b), ShareURL(a, b); same != tc.same || share != tc.share {
			t.Errorf("%s and %s: same %v, share %v; want %v, %v", tc.a, tc.b, same, share, tc.same, tc.share)
		}
	}
}
