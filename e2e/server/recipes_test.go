//go:build integration

package server

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

func TestRecipesGuide(t *testing.T) {
	t.Parallel()
	s := harness.NewProcess(t)
	job := filepath.Join(t.TempDir(), "job.sh")
	harness.Must(t, "job", os.WriteFile(job, []byte(`cd / && echo 'running the report'`), 0o600))
	page := harness.OpenPage(t, "develop/jobs.md", "latchkey lock ", "latchkey lock --endpoints "+s.Addr+" ", "/usr/local/bin/report-job.sh", job)
	page.Include("develop/elections.md")
	if out := page.Run("leader"); !regexp.MustCompile(`leading with token \d+`).MatchString(out) {
		t.Errorf("the leader printed %q", out)
	}

	// The machine's clock shows NOW, and GRANTED under a lock.
	const date = `#!/bin/sh
[ -z "$LATCHKEY_FENCING_TOKEN" ] || NOW=$GRANTED
exec /bin/date -d "@$NOW" "$@"`
	// Another process writes the script. A descriptor of this one could leak into a concurrent fork and cause ETXTBSY.
	write := exec.Command("sh", "-c", `printf %s "$1" >"$0" && chmod +x "$0"`, filepath.Join(page.Bin, "date"), date)
	harness.Must(t, "date", write.Run())
	tick := time.Date(2030, 1, 1, 3, 0, 0, 0, time.UTC)
	run := func(what string, start, pause time.Duration, want int, replace ...string) {
		t.Helper()
		page.Env = append(page.Env, fmt.Sprint("NOW=", tick.Add(start).Unix()), fmt.Sprint("GRANTED=", tick.Add(start+pause).Unix()))
		out, err := page.Try("cron", replace...)
		status := 0
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			status, out = exit.ExitCode(), err.Error()
		}
		if status != want || strings.Contains(out, "running the report") != (want == 0) {
			t.Errorf("%s: got status %d and %q, want status %d", what, status, out, want)
		}
	}
	const day = 24 * time.Hour
	page.Env = append(page.Env, "TZ=UTC")
	run("a daily job at 03:00", time.Second, 0, 0)
	run("a clock that is behind", 0, 0, 75)
	run("cron starts a minute late", time.Minute, 0, 75)
	run("cron starts hours late", 20*time.Hour, 0, 75)
	run("a clock that is a tick ahead", 7*day, 0, 0)
	run("the tick before it", 6*day, 0, 0)
	run("a short pause", day, 29*time.Minute, 0)
	run("a long pause", 2*day, 31*time.Minute, 1)
	run("a job that exits with 75", 3*day, 0, 1, "sh /usr/local/bin/report-job.sh", `sh -c "exit 75"`)

	_, err := client.New(s.Client()).Acquire(t.Context(), "cron/report")
	harness.Must(t, "an earlier run", err)
	run("an overlap", 4*day, 0, 1, "--wait 1m", "--wait 10ms")
	s.Kill()
	run("an outage", 5*day, 0, 1)
	page.AllRun()
}
