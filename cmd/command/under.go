package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"slices"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/cmd/command/job"
)

const (
	// graceParts sets the time between SIGTERM and SIGKILL for a lease that is not renewed: TTL / graceParts.
	graceParts = 4
	// takenGrace caps that time after a force-release, when the next holder may be running already.
	takenGrace = time.Second
)

var (
	errNotRenewed = errors.New("the lease was not renewed in time")
	errHoldLimit  = errors.New("the time of --hold-at-most has passed")
)

// notStartedError marks a failure before the program has started.
type notStartedError struct{ error }

// Unwrap returns the failure.
func (e notStartedError) Unwrap() error { return e.error }

// runUnder runs the program and returns its exit status after all of its processes have exited.
func (f *lockFlags) runUnder(ctx context.Context, session *client.Session, grant *client.Grant, limit <-chan time.Time, s Streams) (int, error) {
	// After an outage, let the lease be renewed first. Otherwise the program would be terminated at once.
	for ctx.Err() == nil && session.Left() <= session.TTL()/2 {
		if err := hold(ctx, grant, time.After(10*time.Millisecond)); err != nil {
			return exitFailed, notStartedError{err}
		}
	}
	cmd := exec.Command(f.program[0], f.program[1:]...)
	if errors.Is(cmd.Err, exec.ErrDot) && runtime.GOOS != "windows" {
		cmd.Err = nil // the caller's PATH has a relative directory, which a shell searches too
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = s.In, s.Out, s.Err
	cmd.Env = append(slices.Clone(s.Environ), tokenVariable+"="+grant.Token().String())
	err := f.job.Start(ctx, cmd, session.Left)
	if err != nil && cmd.Process == nil {
		err = notStartedError{err}
	}
	if err != nil {
		return exitFailed, err
	}
	prepareRelease()
	result, lost := f.supervise(ctx, f.job, session, grant, limit)
	f.ended, f.killedBy = time.Now(), result.Signal
	if lost != nil {
		return exitFailed, fmt.Errorf("lost lock %q and terminated the command: %w", f.name, lost)
	}
	if result.Err != nil {
		return exitFailed, fmt.Errorf("run the command under lock %q: %w", f.name, result.Err)
	}
	return result.Code, nil
}

// explainWait tells the user why the lock is still held after the command's exit.
func (f *lockFlags) explainWait(s Streams, process string, interrupted bool) {
	remedy := "to leave a daemon running without the lock, pass --daemon"
	if interrupted {
		remedy = "press Ctrl-C again to terminate it"
	}
	_, _ = fmt.Fprintf(s.Err, "latchkey lock: the command has exited, but lock %q stays held while %s runs; %s\n", f.name, process, remedy)
}

// fatalSignal returns the signal from which the process must die after run has returned err, or 0. A shell ends a loop
// or a script only if its child has died from SIGINT.
func (f *lockFlags) fatalSignal(ctx context.Context, err error) syscall.Signal {
	cause, interrupted := errors.AsType[job.Interrupted](context.Cause(ctx))
	switch {
	case f.ended.IsZero():
		if interrupted && err != nil {
			return cause.Signal
		}
		return 0
	case err != nil:
		return 0
	case cause.Signal == syscall.SIGINT && cause.At.Sub(f.ended) > job.SignalDelay:
		return cause.Signal // during a slow release, so the program had no chance to handle it
	}
	return f.killedBy
}

// prepareRelease builds the codecs of a release's messages. Their first use takes longer than a local round trip, and the
// next holder would wait for it.
func prepareRelease() {
	for _, m := range []proto.Message{new(pb.RangeRequest), &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{}}}, new(pb.LeaseRevokeRequest)} {
		proto.Size(m)
	}
}

// supervise waits for the job. It ends the job if the lock is lost or about to expire, or if limit fires, and returns why.
func (f *lockFlags) supervise(ctx context.Context, j job.Job, session *client.Session, grant *client.Grant, limit <-chan time.Time) (result job.Result, lost error) {
	grace := session.TTL() / graceParts
	stop := func(reason error, within time.Duration) {
		if lost == nil && within > 0 {
			j.Terminate()
		}
		lost = reason
		time.AfterFunc(within, j.Kill)
	}
	interrupted, ended, check := ctx.Done(), grant.Context().Done(), time.After(0)
	for {
		select {
		case result = <-j.Done():
			lost = cmp.Or(lost, grant.Lost())
			if lost == nil && errors.Is(result.Err, job.ErrDeadline) {
				lost = errNotRenewed
			}
			return result, lost
		case <-interrupted: // the job relays the signal itself
			interrupted = nil
			if f.killAfter > 0 {
				time.AfterFunc(f.killAfter, j.Kill)
			}
		case <-limit:
			stop(cmp.Or(lost, errHoldLimit), cmp.Or(f.killAfter, grace))
		case <-check:
			if left := session.Left(); left > grace {
				check = time.After(min(left-grace, time.Second))
			} else {
				stop(errNotRenewed, left)
			}
		case <-ended:
			ended, check = nil, nil
			if reason := grant.Lost(); errors.Is(reason, client.ErrTaken) {
				stop(reason, min(grace, takenGrace))
			} else {
				stop(reason, 0)
			}
		}
	}
}
