//go:build integration

package server

import (
	"context"
	"errors"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

func TestRecipesGuide(t *testing.T) {
	t.Parallel()
	s := harness.NewProcess(t)
	page := harness.OpenPage(t, "recipes.md", "latchkey lock ", "latchkey lock --endpoints "+s.Addr+" ")
	if out := page.Run("leader"); !regexp.MustCompile(`leading with token \d+`).MatchString(out) {
		t.Errorf("the leader printed %q", out)
	}

	// A late machine must not start the minimum, or the next one would fail.
	page.Run("cron", "-le 60", "-lt 0")
	if out := page.Run("cron", "-le 60", "-le 600", "5m", "0s"); !strings.Contains(out, "running the report") {
		t.Errorf("the job printed %q", out)
	}

	// The job ends at once, but the first machine keeps the lock.
	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	acquired := s.Client().Watch(ctx, "cron/report/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-acquired
	first := page.Launch("cron", "-le 60", "-le 600", "5m", "1h")
	if len((<-acquired).Events) == 0 {
		t.Fatal("the first machine did not acquire the lock")
	}
	var exit *exec.ExitError
	if _, err := page.Try("cron", "-le 60", "-le 600"); !errors.As(err, &exit) || exit.ExitCode() != 75 || strings.Contains(err.Error(), "running the report") {
		t.Errorf("the second machine: %v", err)
	}
	first.Kill()
	page.AllRun()
}
