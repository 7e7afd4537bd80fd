package job

import (
	"context"
	"errors"
	"os/exec"
	"syscall"
	"time"
)

// pollInterval is how often a job checks its deadline, and for processes that are not the caller's children.
const pollInterval = 50 * time.Millisecond

// SignalDelay is how much later than the program the calling process may notice a signal that was sent to both.
const SignalDelay = 100 * time.Millisecond

// ErrDeadline means that the job was killed because its time had run out.
var ErrDeadline = errors.New("job: the deadline has passed")

// Options configure a job.
type Options struct {
	// Daemon ends the job when the program itself has exited, and leaves its descendants running. It has no effect
	// once the job has been told to stop.
	Daemon bool
	// Waiting, if not nil, is called at most once with a process that keeps the job running long after the program's exit.
	// interrupted says that a further SIGINT would terminate the job. Only Linux calls it.
	Waiting func(process string, interrupted bool)
}

// Job is a program with its descendants.
type Job interface {
	// Start runs cmd as the job, and may be called once. The streams of cmd must be those of the calling process. The
	// job calls left periodically for the time that it may still run. On Unix, it is killed after that time even if the
	// calling process is stopped. If ctx has ended, the program is not started; afterwards ctx has no effect.
	Start(ctx context.Context, cmd *exec.Cmd, left func() time.Duration) error
	// Done delivers the result after every process of the job has exited.
	Done() <-chan Result
	// Terminate asks every process of the job to exit.
	Terminate()
	// Kill kills every process of the job.
	Kill()
	// Close waits for the job's helper processes to exit. If the job has started, Done must have delivered its result.
	Close()
}

// Result describes the end of a job.
type Result struct {
	// Code is the program's exit status. If a signal has killed the program, it is 128 plus the number of Signal.
	// On Linux, the same holds for a SIGINT or SIGTERM that has interrupted the job after the program's exit.
	Code   int
	Signal syscall.Signal
	// Err is set if the job was killed without the caller's request.
	Err error
}
