package api

import (
	"encoding/json"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestDebugPagesShowNoSecret(t *testing.T) {
	args := os.Args
	t.Cleanup(func() { os.Args = args })
	os.Args = []string{
		"latchkey", "--name", "n1", "--initial-cluster-token", "hunter2", "-initial-cluster-token=hunter2", "--discovery-password=hunter2",
		"--auth-token", "jwt,key=hunter2", "--initial-cluster=a=http://a:1,b=http://u:hunter2@b:1", "--auth-token-ttl=5",
	}
	want := []string{
		"latchkey", "--name", "n1", "--initial-cluster-token", "xxxxx", "-initial-cluster-token=xxxxx", "--discovery-password=xxxxx",
		"--auth-token", "xxxxx", "--initial-cluster=a=http://a:1,b=http://xxxxx@b:1", "--auth-token-ttl=5",
	}
	r := start(t, func(c *setup) { c.EnablePprof = true })
	_, body, _ := call(t, r, http.MethodGet, "/debug/vars")
	var vars struct {
		Cmdline  []string
		Memstats map[string]any
	}
	check(t, json.Unmarshal([]byte(body), &vars))
	if !slices.Equal(vars.Cmdline, want) || len(vars.Memstats) == 0 {
		t.Errorf("/debug/vars has the command line %q and %d memory statistics", vars.Cmdline, len(vars.Memstats))
	}
	wantHTTP(t, r, "/debug/pprof/cmdline", http.StatusOK, strings.Join(want, "\x00"))
}

func TestDebugPagesShowSplitKeysOnlyWithPermission(t *testing.T) {
	args := os.Args
	t.Cleanup(func() { os.Args = args })
	os.Args = []string{"latchkey", "--initial-splits", "acme/", "-initial-splits=acme/", "--name", "n1"}
	r := start(t, func(c *setup) { c.EnablePprof = true })
	want := func(named bool, header ...string) {
		t.Helper()
		for _, path := range []string{"/debug/vars", "/debug/pprof/cmdline"} {
			_, body := statusAt(t, r, HTTPTraffic, "http://localhost"+path, header...)
			if strings.Contains(body, "acme/") != named || !strings.Contains(body, "n1") {
				t.Errorf("%s with %q: %.200q", path, header, body)
			}
		}
	}
	want(true)
	r.enableUsers(t)
	want(false)
	want(false, "Authorization", r.token(t, "u"))
	want(true, "Authorization", r.token(t, "root"))
}
