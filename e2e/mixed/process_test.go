//go:build integration

package mixed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// processParty is a client in a process of its own, which reads a JSON command and prints a JSON result per line.
type processParty struct {
	e        *env
	language string
	cmd      *exec.Cmd
	in       io.WriteCloser
	out      *json.Decoder
	// ended is closed after the process has exited.
	ended chan struct{}
	// stopped is set while the process is paused, and killed once it was told to die.
	stopped, killed atomic.Bool
}

// processResult is a line of the process's output.
type processResult struct {
	Token          int64
	UntilMS        int64 `json:"until_ms"`
	Held           bool
	Error, Message string
}

// openProcess starts the command and waits until it is ready.
func openProcess(ctx context.Context, e *env, language string, cmd *exec.Cmd) (party, error) {
	p := &processParty{e: e, language: language, cmd: cmd, ended: make(chan struct{})}
	var stderr strings.Builder
	p.cmd.Stderr = &stderr
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.out = json.NewDecoder(out)
	if p.in, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	e.running.Go(func() {
		if err := p.cmd.Wait(); err != nil && !p.killed.Load() {
			e.history.wrong("the %s client crashed: %v: %s", language, err, &stderr)
		}
		close(p.ended)
	})
	stop := context.AfterFunc(ctx, p.die)
	defer stop()
	return p, p.out.Decode(&struct{}{})
}

// do runs a command, and kills the process if it gets no result in time.
func (p *processParty) do(within time.Duration, command map[string]any) (r processResult, err error) {
	defer time.AfterFunc(within, p.die).Stop()
	if err := json.NewEncoder(p.in).Encode(command); err != nil {
		return r, err
	}
	if err := p.out.Decode(&r); err != nil {
		return r, err
	}
	switch r.Error {
	case "":
		return r, nil
	case "NotAcquired":
		return r, errNotGranted
	case "LockLost", "Unavailable":
	default:
		// NOSPACE is expected while a disk is full.
		if r.Message != rpctypes.ErrNoSpace.Error() && !p.e.expected(errors.New(r.Message)) {
			p.e.history.wrong("the %s client raised %s: %s", p.language, r.Error, r.Message)
		}
	}
	return r, fmt.Errorf("%s: %s", r.Error, r.Message)
}

func (p *processParty) acquire(ctx context.Context, lock string, m mode) (grant, error) {
	options := map[string]any{"ttl": ttl.Seconds(), "timeout": left(ctx).Seconds(), "shared": m.shared}
	if m.of > 0 {
		options["capacity"], options["permits"] = m.of, m.permits
	}
	r, err := p.do(left(ctx)+patience, map[string]any{"do": "acquire", "name": lock, "options": options})
	if err != nil {
		return nil, err
	}
	g := &processGrant{p: p, name: lock, fencing: r.Token, at: time.Now()}
	g.record(r)
	return g, nil
}

// processGrant is a lock that the process holds and renews by itself.
type processGrant struct {
	p       *processParty
	name    string
	fencing int64
	// at is when the grant arrived, and until the latest end of its lease that the client has reported.
	at, until time.Time
}

func (g *processGrant) record(r processResult) {
	if until := epoch(r.UntilMS); r.Held && until.After(g.until) {
		g.until = until
	}
}

func (g *processGrant) token() int64    { return g.fencing }
func (g *processGrant) told() time.Time { return g.at }
func (g *processGrant) sure() time.Time { return g.until }

// renew asks the client how far its own renewals have got.
func (g *processGrant) renew(context.Context) error {
	r, err := g.p.do(patience, map[string]any{"do": "check"})
	if strings.Contains(r.Message, "force-released") && time.Now().Before(g.until) {
		g.p.e.history.wrong("%s with token %d was taken away", g.name, g.fencing)
	}
	g.record(r)
	return err
}

func (g *processGrant) release(context.Context) error {
	if g.p.stopped.Swap(false) {
		_ = g.p.cmd.Process.Signal(syscall.SIGCONT) // if it has exited, the command fails
	}
	_, err := g.p.do(patience, map[string]any{"do": "release"})
	return err
}

func (p *processParty) still() {
	p.stopped.Store(true)
	_ = p.cmd.Process.Signal(syscall.SIGSTOP) // it may have been killed
}

func (p *processParty) die() {
	p.killed.Store(true)
	_ = p.cmd.Process.Kill() // it may have exited
}

func (p *processParty) leave(ctx context.Context) error {
	stop := context.AfterFunc(ctx, p.die)
	defer stop()
	err := p.in.Close()
	<-p.ended
	return errors.Join(err, ctx.Err())
}
