package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/config"
)

// relistPause lies between two listings of the backup destination.
const relistPause = 2 * time.Second

// The vetoes that end by themselves, and the remedies for the others.
const (
	vetoListening = "it is still listening for the members of an existing cluster"
	vetoListing   = "it has not listed --backup-url yet"
	allowEmpty    = "restart it with --allow-empty-cluster"
	joinInstead   = "to join that cluster, start the node with its token, all members in --initial-cluster and the state auto, or replace the member; "
)

// Backups is the result of listing the backup destination.
type Backups struct {
	// Name is that of a verified backup; empty if there is none.
	Name string
	// Unverified is the name of a backup without a checksum file, if Name is empty and there is one.
	Unverified string
	// Revision is the highest revision among the clusters' newest backups that could be read.
	Revision int64
}

// evidence is what an empty node knows of an earlier cluster. See "Creating an empty cluster" in docs/design/joining.md.
type evidence struct {
	mu sync.Mutex
	// The fields below are protected by mu.

	// open says that the node is empty and has not yet passed its check.
	open bool
	// listenUntil is when all members have had time to call.
	listenUntil time.Time
	// caller describes the first member that has called this process.
	caller string
	// calls counts the calls of members.
	calls uint64
	// calledBefore says that one has called an earlier process.
	calledBefore bool
	// backups is the veto that follows from the backup destination.
	backups string
	// restorable says that the node has --auto-restore and has found a backup.
	restorable bool
	// known is what the directory is to store.
	known datadir.Predecessor
}

// Called is peer.Config.Called. A member of a cluster that calls an empty node shows that the node has lost its data.
func (g *Checker) Called(c peer.Caller) {
	urls, trusted := c.URLs(g.secrets)
	e := &g.evidence
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.open {
		return
	}
	e.calls++
	if e.caller == "" {
		e.caller = fmt.Sprintf("node %x at %s", c.Node, c.Remote)
	}
	e.known.Called = e.known.Called || trusted
	if len(urls) == 0 || g.lists(urls...) {
		return
	}
	if e.known.Unlisted == "" || g.lists(e.known.Unlisted) {
		e.known.Unlisted = urls[0]
	}
	select {
	case g.callers <- datadir.Member{ID: c.Node, Name: urls[0], PeerURLs: urls}:
	default: // one is enough, and members call again
	}
}

// lists reports whether a listed peer has one of the URLs.
func (g *Checker) lists(urls ...string) bool {
	return slices.ContainsFunc(g.peers, func(m datadir.Member) bool { return config.ShareURL(m.PeerURLs, urls) })
}

// Emptiness returns why the node does not count as empty for a restore, or "", and how often members have called it.
func (g *Checker) Emptiness() (obstacle string, calls uint64) {
	e := &g.evidence
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case !e.open:
		obstacle = "it has data, or a cluster has admitted it"
	case e.known.Unlisted != "" && !g.lists(e.known.Unlisted):
		obstacle = "the unlisted member at " + e.known.Unlisted + " has called it; list that member, or empty this node's data directory if it is gone for good"
	}
	return obstacle, e.calls
}

// veto returns why this node lets no empty cluster be created, or "".
func (g *Checker) veto() string {
	e := &g.evidence
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case !e.open:
		return ""
	case e.restorable:
		return e.backups
	case e.caller != "":
		return "a member of an existing cluster has called this node (" + e.caller + "); " + joinInstead +
			"to give that cluster up, stop all its nodes, and then " + allowEmpty
	case e.calledBefore && !g.allowEmpty:
		return "a member of an existing cluster called this node before its restart; " + joinInstead + "if that cluster is gone for good, " + allowEmpty
	case e.backups == "" && time.Now().Before(e.listenUntil):
		return vetoListening
	}
	return e.backups
}

// remember stores the evidence, with the highest clock bound of the peers that would form the same cluster.
func (g *Checker) remember(results ...probeResult) error {
	e := &g.evidence
	e.mu.Lock()
	for _, r := range results {
		if e.open && r.stance == agrees {
			e.known.ClockAbove = max(e.known.ClockAbove, r.clockAbove)
		}
	}
	known := e.known
	e.mu.Unlock()
	return g.dir.SetPredecessor(known)
}

// pass ends the node's veto, after it has stored what the node needs to start as an initial member.
func (g *Checker) pass(results []probeResult) error {
	if err := g.remember(results...); err != nil {
		return err
	}
	g.evidence.mu.Lock()
	defer g.evidence.mu.Unlock()
	g.evidence.open = false
	g.held.Store(false)
	return nil
}

// watchBackups lists the destination until it finds a backup or stop is called.
func (g *Checker) watchBackups(ctx context.Context) (stop func()) {
	if g.backups == nil || g.restored {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var listing sync.WaitGroup
	listing.Go(func() {
		for {
			found, err := g.backups(ctx)
			if ctx.Err() != nil {
				return
			}
			g.noteBackups(found, err)
			if found.Name != "" {
				return
			}
			timing.Sleep(ctx, relistPause)
		}
	})
	return func() {
		cancel()
		listing.Wait()
	}
}

func (g *Checker) noteBackups(found Backups, err error) {
	remedy := "; to create an empty cluster without authentication all the same, " + allowEmpty
	missing := errors.Is(err, fs.ErrNotExist)
	if g.autoRestore && !missing {
		remedy += " and without --auto-restore"
	}
	e := &g.evidence
	e.mu.Lock()
	defer e.mu.Unlock()
	e.backups = ""
	switch {
	case err == nil && found.Unverified != "" && g.autoRestore:
		e.backups = "--backup-url has only backups without a .sha256 file, such as " + found.Unverified + "; add those files, restore by hand, or delete the backups"
	case missing && g.autoRestore && !g.allowEmpty:
		e.backups = "the bucket or directory of --backup-url does not exist; mount it or fix the URL, or create it if this is a new cluster" + remedy
	case missing, err == nil && found.Name == "":
		// The destination may be wrong or unmounted, and tokens must grow all the same.
		e.known.ClockAbove = max(e.known.ClockAbove, 1)
	case g.allowEmpty && !g.autoRestore:
		e.known.ClockAbove = max(e.known.ClockAbove, found.Revision+1)
	case err != nil:
		e.backups = fmt.Sprintf("it cannot list --backup-url, which may hold the backups of a lost cluster: %v; fix the destination%s", err, remedy)
	case g.autoRestore:
		e.backups, e.restorable = "--backup-url has a verified backup, which the nodes restore if all are empty", true
	default:
		e.backups = "--backup-url has a verified backup, " + found.Name +
			"; if that cluster is lost, restart the nodes with --initial-cluster-state=auto and --auto-restore, or restore it by hand (see docs/operate/disasters.md)" + remedy
	}
}
