package main

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	lockName = "bench/command"
	// settleTime lets a queued waiter finish its start, as in a wait of a realistic length.
	settleTime = 30 * time.Millisecond
	// handOffTimeout bounds one hand-off with the start of both commands.
	handOffTimeout = 30 * time.Second
)

// locker measures the lock command of latchkey or etcdctl.
type locker struct {
	binary, endpoint string
	kv               clientv3.KV
}

// repeatCommand sums the samples of a command's measurement. The reference's work is etcdctl.
func (o options) repeatCommand(ctx context.Context, endpoints []string, work string, once func(locker, context.Context) (sample, error)) (sum sample, _ error) {
	kv, err := faults.Dial(endpoints[0])
	if err != nil {
		return sum, err
	}
	defer func() { _ = kv.Close() }()
	l := locker{binary: o.latchkey, endpoint: endpoints[0], kv: kv}
	if work == "rival" {
		l.binary = o.etcdctl
	}
	for began := time.Now(); time.Since(began) < o.length; {
		s, err := once(l, ctx)
		if err != nil {
			return sum, err
		}
		sum = sample{sum.cycles + s.cycles, sum.seconds + s.seconds, sum.cpuSeconds + s.cpuSeconds}
	}
	return sum, nil
}

func (o options) runCommands(ctx context.Context, endpoints []string, work string, _ int) (sample, error) {
	return o.repeatCommand(ctx, endpoints, work, locker.run)
}

// handOffs reports no CPU time.
func (o options) handOffs(ctx context.Context, endpoints []string, work string, _ int) (sample, error) {
	return o.repeatCommand(ctx, endpoints, work, func(l locker, ctx context.Context) (sample, error) {
		took, err := l.handOff(ctx)
		return sample{cycles: 1, seconds: took.Seconds()}, err
	})
}

func (l locker) command(ctx context.Context, program ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, l.binary, append([]string{"lock", "--endpoints", l.endpoint, lockName, "--"}, program...)...)
	cmd.Stderr = os.Stderr
	return cmd
}

// run measures one run. Its CPU time includes that of the processes which it has waited for.
func (l locker) run(ctx context.Context) (sample, error) {
	cmd, began := l.command(ctx, "true"), time.Now()
	if err := cmd.Run(); err != nil {
		return sample{}, err
	}
	return sample{1, time.Since(began).Seconds(), (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()}, nil
}

// handOff returns the time from the end of a holder's program to the first output of a waiter's.
func (l locker) handOff(ctx context.Context) (_ time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, handOffTimeout)
	defer cancel()
	held, release, err := os.Pipe()
	if err != nil {
		return 0, err
	}
	holder, waiter := l.command(ctx, "sh", "-c", "echo; read _ <&3; :"), l.command(ctx, "echo")
	holder.ExtraFiles = []*os.File{held} // etcdctl does not pass on its standard input
	defer func() {
		_, _ = held.Close(), release.Close() // release may be closed already
		err = errors.Join(err, holder.Wait(), waiter.Wait())
	}()
	awaitHolder, err := start(holder)
	if err != nil {
		return 0, err
	}
	if err := awaitHolder(); err != nil {
		return 0, err
	}
	awaitWaiter, err := start(waiter)
	if err != nil {
		return 0, err
	}
	if err := l.awaitQueued(ctx); err != nil {
		return 0, err
	}
	began := time.Now()
	err = errors.Join(release.Close(), awaitWaiter())
	return time.Since(began), err
}

// start starts a command, and returns a function that waits for its first output.
func start(cmd *exec.Cmd) (func() error, error) {
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return func() error {
		_, err := io.ReadFull(out, make([]byte, 1))
		return err
	}, cmd.Start()
}

// awaitQueued returns when the lock has had a holder and a waiter for settleTime.
func (l locker) awaitQueued(ctx context.Context) error {
	for {
		resp, err := l.kv.Get(ctx, lockName+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			return err
		}
		if !timing.Sleep(ctx, settleTime) || resp.Count == 2 {
			return ctx.Err()
		}
	}
}
