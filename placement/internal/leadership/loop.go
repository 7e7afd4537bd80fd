package leadership

import (
	"context"
	"time"
)

// runRounds calls round at the policy's interval until ctx ends. It passes the time for which the recent rounds have waited
// for a CPU in total. reschedule is runtime.Gosched.
func runRounds(ctx context.Context, election time.Duration, reschedule func(), round func(cpuWait time.Duration)) {
	ticker := time.NewTicker(election / rounds)
	defer ticker.Stop()
	var waits [suspectElections * rounds]time.Duration
	var total time.Duration
	for i := 0; ; i = (i + 1) % len(waits) {
		idle := time.Now()
		select {
		case <-ctx.Done():
			return
		case due := <-ticker.C:
			// A late tick shows that the kernel withheld the CPU. It misses a backlog within the process, because a goroutine that
			// a timer wakes runs next. Rescheduling joins the queue in which goroutines wait after network or disk I/O.
			reschedule()
			wait := min(time.Since(due), time.Since(idle)) // a round that overran has not waited
			total += wait - waits[i]
			waits[i] = wait
			round(total)
		}
	}
}
