package gocronlock

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
)

// ErrNotLeader makes a waiting candidate skip its jobs.
var ErrNotLeader = errors.New("gocronlock: this host is not the leader")

const (
	// electionWait is how long a run waits for an election that has no known leader.
	electionWait = 5 * time.Second
	// recheckInterval is the time between two reads of the leader during that wait, and between two checks for a new term.
	recheckInterval = time.Second
)

// Elector lets only the leader start jobs. A job gets the fencing token from Token. A change of leader can repeat a tick,
// and a crashed leader misses the ticks until its lease expires; a Locker prevents both.
//
// The elector does not know when a job ends. Close resigns at once, so call it only after the scheduler's Shutdown has
// succeeded. If the client is closed instead, no further job starts, and the leadership lasts until Close or the exit of the process.
type Elector struct {
	*client.Candidate

	// auditor is nil unless the elector comes from NewElector.
	auditor *skipAuditor
}

var _ gocron.Elector = (*Elector)(nil)

// NewElector campaigns in the background until the elector or the client is closed. Observers see the leader's identity.
// A skipped run that may not have run on any host is written to the logger of the client's Etcd.
func NewElector(c *client.Client, election, identity string) *Elector {
	a := &skipAuditor{client: c, election: election, identity: identity}
	// With a callback, the client would take its return for the end of the jobs, and resign when it is closed.
	candidate := c.Elect(election, identity, 0, nil)
	a.watching.Go(func() { a.watchTerms(candidate) })
	return &Elector{candidate, a}
}

// Close ends the candidate and resigns. It is idempotent.
func (e *Elector) Close() {
	e.Candidate.Close()
	if e.auditor != nil {
		e.auditor.watching.Wait()
	}
}

// IsLeader returns nil on the leader, and otherwise ErrNotLeader or the error that has ended the candidate. If no host
// leads, as after a cold start, it first waits up to five seconds for the election.
func (e *Elector) IsLeader(ctx context.Context) error {
	if e.Candidate.IsLeader() || e.auditor != nil && e.auditor.awaitElection(ctx, e.Candidate) {
		return nil
	}
	return cmp.Or(e.Err(), ErrNotLeader)
}

// skipAuditor makes sure that a run is skipped silently only if another host leads.
type skipAuditor struct {
	client             *client.Client
	election, identity string
	// namesake is the token of the last rival that led under this host's identity.
	namesake atomic.Int64
	// lastSkip is when a run was last left to another leader, or nil.
	lastSkip atomic.Pointer[time.Time]
	// watching counts the goroutine of watchTerms.
	watching sync.WaitGroup
}

// awaitElection reports whether the candidate leads. It logs an error if no host is known to.
func (a *skipAuditor) awaitElection(ctx context.Context, candidate *client.Candidate) bool {
	ctx, cancel := context.WithTimeout(ctx, electionWait)
	defer cancel()
	var err error
	for ctx.Err() == nil && candidate.Err() == nil {
		var leader client.Leader
		leader, err = a.client.Leader(ctx, a.election)
		if err == nil && (leader.Value != a.identity || int64(leader.Token) == a.namesake.Load()) {
			a.lastSkip.Store(new(time.Now()))
			return false
		}
		// The candidate learns of its victory a little after its key has become the first.
		if leadsWithin(ctx, candidate, recheckInterval) {
			return true
		}
		a.namesake.Store(int64(leader.Token))
	}
	a.client.Etcd().GetLogger().Sugar().Errorw("gocronlock: skipped a run although no other host is known to lead",
		"election", a.election, "error", cmp.Or(candidate.Err(), err, ctx.Err()))
	return false
}

func leadsWithin(ctx context.Context, candidate *client.Candidate, d time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	_, err := candidate.Wait(ctx)
	return err == nil
}

// watchTerms calls warnOfTakeover for each new term, until the candidate ends.
func (a *skipAuditor) watchTerms(candidate *client.Candidate) {
	var latest fence.Token
	for {
		token, err := candidate.Wait(context.Background())
		if err != nil {
			return
		}
		if token != latest {
			latest = token
			a.warnOfTakeover()
		}
		select {
		case <-time.After(recheckInterval):
		case <-candidate.Done():
		}
	}
}

// warnOfTakeover reports that a change of leader can lose a run. The previous leader's key may have outlived it, and the
// other hosts leave runs to this host even before its scheduler has started.
func (a *skipAuditor) warnOfTakeover() {
	log := a.client.Etcd().GetLogger().Sugar().With("election", a.election)
	if skipped := a.lastSkip.Swap(nil); skipped != nil {
		log.Warnw("gocronlock: this host now leads; if the previous leader failed, its last runs are missing", "last-skipped-run", *skipped)
		return
	}
	log.Warn("gocronlock: this host now leads; if its scheduler has just started, a recent run may be missing")
}
