// Package bootstrap keeps a new node from creating a cluster while a listed peer belongs to another one with
// the same token. See "The bootstrap check" in docs/design/membership.md.
//
// This package is not a public API.
package bootstrap

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
)

// ErrRefused is returned for a node that its peers do not admit.
var ErrRefused = errors.New("the cluster rejected this node")

const (
	// firstPause and longestPause bound the time between two rounds of probes.
	firstPause   = 10 * time.Millisecond
	longestPause = 500 * time.Millisecond
	// logInterval is how often a node that is held back says so.
	logInterval = 10 * time.Second
	// maxVeto bounds the bytes of a veto in a handshake.
	maxVeto = 1024
)

// Config describes a node and the peers that it lists.
type Config struct {
	// Dir is the node's data directory.
	Dir *datadir.Dir
	// Mesh is the configuration of the node's mesh. Probes use its identity, keys, TLS settings, timeout and log.
	Mesh peer.Config
	// JoinSecrets are the join secrets that a peer with the same token may have. There must be at least one.
	JoinSecrets []string
	// Initial are the initial members in the order of their IDs, including this node.
	Initial []datadir.Member
	// Others are listed peers that are not initial members. They can object, but do not count toward a majority.
	Others []datadir.Member
	// Listen is how long an empty node waits for the calls of members before it creates a cluster.
	Listen time.Duration
	// Backups lists the backup destination; nil if there is none. It must return when its context ends.
	// Its error matches fs.ErrNotExist if the bucket or directory is missing.
	Backups func(context.Context) (Backups, error)
	// AllowEmpty and AutoRestore are --allow-empty-cluster and --auto-restore.
	AllowEmpty, AutoRestore bool
	// PublicToken says that the node's token is public, so that its peers may have a random secret.
	PublicToken bool
}

// Checker decides whether a node may create a cluster. Its methods may be called from any goroutine, but
// Check must be the only user of the directory while it runs.
type Checker struct {
	dir     *datadir.Dir
	mesh    peer.Config
	secrets []string
	initial []datadir.Member
	// peers are all listed nodes except this one.
	peers    []datadir.Member
	restored bool
	// callers is Search.Callers.
	callers chan datadir.Member
	// digest and held are peer.Membership's Initial and Held.
	digest uint64
	held   atomic.Bool
	// checksAddresses mirrors datadir.Identity.ChecksAddresses for concurrent handshakes.
	checksAddresses atomic.Bool
	// listen, backups, allowEmpty, autoRestore and publicToken are Config's.
	backups     func(context.Context) (Backups, error)
	listen      time.Duration
	allowEmpty  bool
	autoRestore bool
	publicToken bool
	evidence    evidence
}

// New returns the checker of a node.
func New(c Config) *Checker {
	id, m := c.Dir.Identity(), c.Mesh
	g := &Checker{
		dir: c.Dir, secrets: c.JoinSecrets, initial: c.Initial, restored: id.Restore != nil, callers: make(chan datadir.Member, 1),
		mesh:  peer.Config{Keys: m.Keys, Node: m.Node, DataDirID: m.DataDirID, TLS: m.TLS, Timeout: m.Timeout, Log: m.Log, Redirect: m.Redirect},
		peers: slices.DeleteFunc(slices.Concat(c.Initial, c.Others), func(p datadir.Member) bool { return p.ID == m.Node }),
	}
	g.listen, g.backups, g.allowEmpty, g.autoRestore, g.publicToken = c.Listen, c.Backups, c.AllowEmpty, c.AutoRestore, c.PublicToken
	e := &g.evidence
	e.known, e.listenUntil = c.Dir.Predecessor(), time.Now().Add(c.Listen)
	e.open, e.calledBefore = !id.Whole && !id.Joining && !g.restored, e.known.Called
	if c.Backups != nil {
		e.backups = vetoListing
	}
	if e.open && e.calledBefore && c.AllowEmpty {
		e.known.ClockAbove = max(e.known.ClockAbove, 1)
	}
	g.checksAddresses.Store(id.ChecksAddresses)
	if !id.Joining {
		g.digest = digest(c.Initial)
	}
	g.held.Store(slices.ContainsFunc(g.peers, func(p datadir.Member) bool { return slices.Contains(id.Objectors, p.ID) }))
	return g
}

// digest identifies a list of initial members. It is never 0. Nodes of different versions compare it.
func digest(members []datadir.Member) uint64 {
	var ids []byte
	for _, m := range members {
		ids = binary.BigEndian.AppendUint64(ids, m.ID)
	}
	sum := sha256.Sum256(ids)
	return max(binary.BigEndian.Uint64(sum[:]), 1)
}

// List returns the digest of the initial members.
func (g *Checker) List() uint64 { return g.digest }

// Peers returns the other nodes that the directory or the flags list. The caller must not change the slice.
func (g *Checker) Peers() []datadir.Member { return g.peers }

// ListenTime returns Config.Listen.
func (g *Checker) ListenTime() time.Duration { return g.listen }

// Describe adds to a node's handshake the fields that its peers' checkers read.
func (g *Checker) Describe(m peer.Membership) peer.Membership {
	veto := g.veto() // first, because the bound is final only when the veto has ended
	m.Veto = veto[:min(len(veto), maxVeto)]
	m.Initial, m.Held, m.ChecksAddresses = g.digest, g.held.Load() || veto != "", g.ChecksAddresses()
	g.evidence.mu.Lock()
	defer g.evidence.mu.Unlock()
	m.ClockAbove = g.evidence.known.ClockAbove
	return m
}

// ChecksAddresses reports whether the node's cluster enforces the peer address check by default. Check may turn that off.
func (g *Checker) ChecksAddresses() bool { return g.checksAddresses.Load() }

// adoptAddressCheck turns the default address check off if a peer of the same cluster lacks it. That cluster
// began with an earlier release, so its certificates may not pass.
func (g *Checker) adoptAddressCheck(results []probeResult) error {
	lax := func(r probeResult) bool { return (r.stance == agrees || r.stance == admits) && !r.checksAddresses }
	if !g.ChecksAddresses() || !slices.ContainsFunc(results, lax) {
		return nil
	}
	g.checksAddresses.Store(false)
	return g.dir.ClearChecksAddresses()
}

// Check returns nil when the node may initialize its directory and start Raft, which is at once if the
// directory is initialized or the node has joined. It fails if a peer objects, and waits for a majority as long
// as ctx lasts. The node must serve its mesh meanwhile.
func (g *Checker) Check(ctx context.Context) error {
	if id := g.dir.Identity(); id.Whole || id.Joining {
		return nil
	}
	if err := g.dir.MarkListed(); err != nil {
		return err
	}
	stop := g.watchBackups(ctx)
	defer stop()
	sometimes := rate.Sometimes{Interval: logInterval}
	vetoLog := rate.Sometimes{Interval: logInterval}
	backoff := timing.Backoff{First: firstPause, Max: longestPause}
	for {
		results := g.survey(ctx)
		if ctx.Err() != nil {
			return g.interrupted(ctx, results)
		}
		if err := errors.Join(g.adoptAddressCheck(results), g.remember()); err != nil {
			return err
		}
		if anyOf(results, admits) {
			return g.pass(results)
		}
		if anyOf(results, objects) {
			return g.refuse(results)
		}
		awaited, held := g.holdouts(results)
		g.held.Store(len(awaited) > 0)
		vetoes, lasting := g.vetoes(results)
		if lasting {
			vetoLog.Do(func() { g.mesh.Log.Warn("waiting instead of creating an empty cluster", slog.Any("reasons", vetoes)) })
		}
		if len(awaited)+len(held) > 0 {
			sometimes.Do(func() { g.sayHeld(awaited, held) })
		} else if len(vetoes) == 0 && !anyOf(results, undecided) && g.majorityAgrees(results) {
			return g.pass(results)
		}
		timing.Sleep(ctx, backoff.Next())
	}
}

// vetoes returns those of this node and its peers. lasting says that one may need an operator.
func (g *Checker) vetoes(results []probeResult) (vetoes []string, lasting bool) {
	for _, r := range append([]probeResult{{peer: datadir.Member{Name: thisNode}, veto: g.veto()}}, results...) {
		if r.veto != "" {
			vetoes = append(vetoes, r.peer.Name+": "+r.veto)
			lasting = lasting || r.veto != vetoListening && r.veto != vetoListing
		}
	}
	return vetoes, lasting
}

// sayHeld logs the result of holdouts, and how to get the node started.
func (g *Checker) sayHeld(awaited, held []string) {
	reset := "empty the data directories of the refused nodes"
	if g.restored {
		reset += " and restore them again"
	}
	g.mesh.Log.Warn("not creating a cluster: a listed peer belonged to another cluster at an earlier start, or a node with the state auto waits for it",
		slog.String("remedy", "start that peer, or join its cluster; if it is gone for good, "+reset),
		slog.Any("awaited", awaited), slog.Any("refused_peers", held))
}

// refuse records the peers that object, and returns the first objection. It returns nil if there is none.
func (g *Checker) refuse(results []probeResult) error {
	var objectors []uint64
	var first error
	for _, r := range results {
		if r.stance != objects {
			continue
		}
		objectors = append(objectors, r.peer.ID)
		if first == nil {
			first = r.objection
		}
	}
	if first == nil {
		return nil
	}
	g.held.Store(true)
	return errors.Join(first, g.dir.AddObjectors(objectors...))
}

// interrupted returns the error of a check whose context ended, after it has recorded the objections so far.
// The cause is one of them if the node's mesh saw a permanent rejection before the probes did.
func (g *Checker) interrupted(ctx context.Context, results []probeResult) error {
	cause := context.Cause(ctx)
	refused, ok := errors.AsType[*peer.RefusedError](cause)
	if ok && refused.Proved {
		return g.refuse(slices.Insert(results, 0, probeResult{peer: datadir.Member{ID: refused.Node}, stance: objects, objection: cause}))
	}
	if ok {
		// Only a whole probe tells another token from the same token with another peer secret.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), g.mesh.Timeout)
		defer cancel()
		results = g.survey(ctx)
		if objection := g.refuse(results); objection != nil {
			return errors.Join(objection, g.remember())
		}
	}
	return errors.Join(cause, g.refuse(results), g.remember())
}

// holdouts names the peers that objected at an earlier start and do not agree now, and the peers that wait for such peers.
func (g *Checker) holdouts(results []probeResult) (awaited, held []string) {
	for _, r := range results {
		if r.stance != agrees && slices.Contains(g.dir.Identity().Objectors, r.peer.ID) {
			awaited = append(awaited, r.peer.Name)
		}
		if r.held && r.veto == "" {
			held = append(held, r.peer.Name)
		}
	}
	return awaited, held
}

// majorityAgrees reports whether this node and the peers that agree are a majority of the initial members.
func (g *Checker) majorityAgrees(results []probeResult) bool {
	votes := 1
	for _, r := range results {
		if r.stance == agrees && slices.ContainsFunc(g.initial, func(m datadir.Member) bool { return m.ID == r.peer.ID }) {
			votes++
		}
	}
	return votes > len(g.initial)/2
}
