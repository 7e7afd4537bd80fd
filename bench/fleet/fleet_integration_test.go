//go:build integration

package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Run(m)) }

func TestSmallFleet(t *testing.T) {
	server, err := harness.Server()
	if err != nil {
		t.Fatal(err)
	}
	for library, flags := range map[string]string{
		"client": "-users 2 -tls -disturb pause-one,surge",
		"dial":   "-users 2 -tls -gap 10ms -disturb none,restart",
		"mutex":  "-static-windows -disturb kill-leader,restart",
	} {
		t.Run(library, func(t *testing.T) {
			t.Parallel()
			args := strings.Fields("-services 4 -rate 20 -ttl 5m -idle 10ms -warmup 0 -during 10ms -after 1s " + flags)
			var out strings.Builder
			if err := run(t.Context(), append(args, "-library", library, server, "--bcrypt-cost=4"), &out); err != nil {
				t.Fatal(err)
			}
			if !regexp.MustCompile(`^start +lost=0 .*\nidle +lost=0 .*\n(\S+ +lost=0 .*recovery=.*\n){2}$`).MatchString(out.String()) {
				t.Errorf("unexpected report:\n%s", &out)
			}
		})
	}
}
