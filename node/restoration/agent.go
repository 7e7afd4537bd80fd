package restoration

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/datadir"
)

const (
	// roundPause lies between two rounds, and listPause between two listings of the destination.
	roundPause = 500 * time.Millisecond
	listPause  = 2 * time.Second
	// maxRetryPause bounds the backoff after a failed selection or download, either of which may read a lot.
	maxRetryPause = time.Minute
	// logInterval is how often a node says why it waits.
	logInterval = 10 * time.Second
	// maxReason bounds the bytes of Status.NoBackup.
	maxReason = 1024
)

var errChanged = errors.New("a node or the destination changed during the download")

// Config describes a node with the state auto.
type Config struct {
	// Identity is that of its directory, and List is Status.List.
	Identity datadir.Identity
	List     uint64
	Name     string
	// Grace is how long all nodes must have been empty before an automatic restore.
	Grace time.Duration
	// Peers are the other listed nodes.
	Peers []datadir.Member
	// Observe returns Status.Obstacle, and how often members have called this process.
	Observe func() (obstacle string, calls uint64)
	// Ask sends one status request. It is called concurrently for different peers, and must time out.
	Ask func(context.Context, datadir.Member) (Status, error)
	Log *slog.Logger
}

// Source is the backup destination. Its methods must time out.
type Source interface {
	// Newest returns Status.Newest.
	Newest(context.Context) (string, error)
	// Select returns the name of the verified backup to restore.
	Select(context.Context) (string, error)
	// Download stages a plan's backup in the data directory, and returns the identity that commits it.
	Download(context.Context, *Plan) (datadir.Identity, error)
}

// Agent is one node's part in the protocol. Status may be called from any goroutine.
type Agent struct {
	c       Config
	process string
	// logged is when the node last said why it waits.
	logged time.Time

	mu sync.Mutex
	// The fields below are protected by mu.

	newest, noBackup string
	// claimed says that the node may commit a plan at any moment.
	claimed bool
}

// New returns the agent of a node.
func New(c Config) *Agent {
	return &Agent{c: c, process: rand.Text(), logged: time.Now(), noBackup: "it runs without --auto-restore"}
}

// Status returns the response to a status request.
func (a *Agent) Status() Status {
	s, claimed := a.status()
	if claimed {
		s.Obstacle = "it is restoring a backup"
	}
	return s
}

func (a *Agent) status() (s Status, claimed bool) {
	obstacle, calls := a.c.Observe()
	a.mu.Lock()
	defer a.mu.Unlock()
	return Status{
		Directory: a.c.Identity.DataDirID, List: a.c.List, Obstacle: obstacle, Epoch: fmt.Sprintf("%s/%d", a.process, calls),
		Newest: a.newest, NoBackup: a.noBackup, Grace: a.c.Grace, Plan: PlanOf(a.c.Identity),
	}, a.claimed
}

func (a *Agent) claim(claimed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.claimed = claimed
}

func (a *Agent) setNewest(name, noBackup string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.newest, a.noBackup = name, noBackup[:min(len(noBackup), maxReason)]
}

// survey runs a round. The first response is this node's.
func (a *Agent) survey(ctx context.Context) round {
	r := make(round, 1+len(a.c.Peers))
	var asking sync.WaitGroup
	for i, p := range a.c.Peers {
		asking.Go(func() {
			s, err := a.c.Ask(ctx, p)
			r[i+1] = response{s, p.Name, err}
		})
	}
	asking.Wait()
	r[0].Status, _ = a.status()
	r[0].name = a.c.Name
	return r
}

// AwaitEmptyPeers returns nil when all peers are empty. It fails only if ctx ends.
func (a *Agent) AwaitEmptyPeers(ctx context.Context) error {
	for {
		err := a.survey(ctx)[1:].checkEmpty()
		if err == nil {
			return nil
		}
		if !timing.Sleep(ctx, roundPause) {
			return context.Cause(ctx)
		}
		a.waitLog().Warn("waiting until a majority of the nodes is restored, or all others run with empty data directories", slog.String("reason", err.Error()))
	}
}

// waitLog returns the log once per logInterval, and otherwise one that discards.
func (a *Agent) waitLog() *slog.Logger {
	if time.Since(a.logged) < logInterval {
		return slog.New(slog.DiscardHandler)
	}
	a.logged = time.Now()
	return a.c.Log
}

// Restore returns the identity that an empty node is to commit. It fails only if ctx ends.
func (a *Agent) Restore(ctx context.Context, from Source) (datadir.Identity, error) {
	var listing sync.WaitGroup
	defer listing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	a.setNewest("", "it has not listed --backup-url yet")
	listing.Go(func() { a.keepListing(ctx, from) })
	r := &run{Agent: a, from: from}
	backoff := timing.Backoff{First: 2 * roundPause, Max: maxRetryPause}
	for pause := roundPause; timing.Sleep(ctx, pause); {
		id, done, err := r.step(ctx)
		switch {
		case err != nil && ctx.Err() == nil:
			a.claim(false)
			r.selected, pause = "", backoff.Next()
			a.c.Log.Error("the automatic restore failed; retrying", slog.String("error", err.Error()), slog.Duration("after", pause))
		case err == nil && done:
			return id, nil
		default:
			pause = roundPause
			backoff.Reset()
		}
	}
	return datadir.Identity{}, context.Cause(ctx)
}

func (a *Agent) keepListing(ctx context.Context, from Source) {
	for ; ctx.Err() == nil; timing.Sleep(ctx, listPause) {
		a.list(ctx, from)
	}
}

func (a *Agent) list(ctx context.Context, from Source) {
	switch name, err := from.Newest(ctx); {
	case err != nil:
		a.setNewest("", err.Error())
	case name == "":
		a.setNewest("", "its --backup-url has no backup")
	default:
		a.setNewest(name, "")
	}
}

// run is the state of Agent.Restore.
type run struct {
	*Agent
	from Source
	// first is the round that started the grace period, and since is when it ended.
	first round
	since time.Time
	// selected is the backup to restore while the rounds equal first, or "".
	selected string
}

// step runs a round and acts on it.
func (r *run) step(ctx context.Context) (id datadir.Identity, done bool, err error) {
	now := r.survey(ctx)
	if plan := now.planFor(r.c.Identity.DataDirID); plan != nil {
		r.claim(true)
		id, err = r.from.Download(ctx, plan)
		return id, true, err
	}
	if obstacle := now.checkRestorable(); obstacle != nil {
		if slices.ContainsFunc(now, func(a response) bool { return a.Newest != "" }) {
			r.waitLog().Warn("not restoring a backup until every listed node is empty; see docs/operate/disasters.md", slog.String("reason", obstacle.Error()))
		}
		return id, false, nil
	}
	self := datadir.Member{ID: r.c.Identity.NodeID}
	coordinator := slices.MinFunc(append([]datadir.Member{self}, r.c.Peers...), func(a, b datadir.Member) int { return cmp.Compare(a.ID, b.ID) })
	if coordinator.ID != self.ID {
		r.waitLog().Warn("waiting for the automatic restore; see the coordinator's log", slog.String("coordinator", coordinator.Name))
		return id, false, nil
	}
	return r.coordinate(ctx, now)
}

// coordinate acts on a round that has passed.
func (r *run) coordinate(ctx context.Context, now round) (id datadir.Identity, done bool, err error) {
	if changed := now.changedSince(r.first); len(changed) > 0 {
		if r.first == nil {
			r.c.Log.Warn("every listed node is empty; the grace period of the automatic restore starts", slog.Duration("grace", now.grace()))
		} else {
			r.waitLog().Warn("the grace period of the automatic restore starts again: these nodes have restarted, were called by a member, or see other backups",
				slog.Any("changed_nodes", changed))
		}
		r.first, r.since, r.selected = now, time.Now(), ""
		return id, false, nil
	}
	// Calls from a running cluster must not cause one verification each.
	if time.Since(r.since) < min(now.grace(), logInterval) {
		return id, false, nil
	}
	if r.selected == "" {
		if r.selected, err = r.from.Select(ctx); err != nil {
			return id, false, err
		}
		r.c.Log.Warn("selected the backup to restore after the grace period",
			slog.String("backup", r.selected), slog.Duration("remaining", max(now.grace()-time.Since(r.since), 0).Round(time.Second)))
	}
	if time.Since(r.since) < now.grace() {
		return id, false, nil
	}
	if id, err = r.from.Download(ctx, now.plan(r.selected)); err != nil {
		return id, false, err
	}
	r.list(ctx, r.from)
	r.claim(true) // before the last round, so that this node and a manually restored one cannot both find the other empty
	if !slices.Equal(r.survey(ctx), r.first) {
		return id, false, errChanged
	}
	return id, true, nil
}
