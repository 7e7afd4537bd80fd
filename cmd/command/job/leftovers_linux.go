package job

import (
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/latchkey-db/latchkey/cmd/command/job/proc"
)

// explainAfter is how long a job outlasts its command before the owner looks for a reason to explain the wait.
const explainAfter = 2 * time.Second

// interruptLeftovers handles a signal to the owner that the command cannot have received, because it had exited.
func (j *tree) interruptLeftovers(s syscall.Signal) {
	if s != unix.SIGINT && s != unix.SIGTERM || !j.exited || time.Since(j.exitedAt) <= SignalDelay {
		return
	}
	if j.result.Signal == 0 { // the command's status would report unfinished work as done
		j.result.Code, j.result.Signal = 128+int(s), s
	}
	if s == unix.SIGINT && j.received[s] {
		j.Terminate() // a script's background processes ignore SIGINT
	}
}

// explainLeftovers reports once that the job waits for a daemon, or for any process after SIGINT. It does not report
// a script's own background work.
func (j *tree) explainLeftovers() {
	if j.Waiting == nil || !j.exited || j.stopping.Load() || time.Now().Before(j.explainAt) {
		return
	}
	j.explainAt = time.Now().Add(explainAfter)
	self, _ := proc.Find(os.Getpid())
	interrupted := j.received[unix.SIGINT]
	for _, p := range proc.Descendants(j.inherited) {
		// The owner's own children are its helpers.
		if p.Parent != self.ID && (interrupted || p.Session != self.Session) {
			j.Waiting(fmt.Sprintf("%s (process %d)", p.Name, p.ID), interrupted)
			j.Waiting = nil
			return
		}
	}
}
