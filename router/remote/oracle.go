package remote

import (
	"context"
	"slices"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/system"
)

// maxAsked bounds the revisions that one leader may request at once.
const maxAsked = 1 << 20

// oracleRequest has the arguments of system.Leader.Ask.
type oracleRequest struct {
	raft.Portion

	voted raft.Voted
}

// These methods ask the oracle for revisions.
var (
	askMethod = peercall.System.Declare(3, "Ask", peercall.Leadership, oracleRequestFields, blockFields)
	// askConfinedMethod is for revisions that change only the requesting shard, and for a request of none.
	askConfinedMethod = peercall.System.Declare(6, "Ask", peercall.Leadership, oracleRequestFields, blockFields)
	// askSharedMethod is for the leaders of several shards.
	askSharedMethod = peercall.System.Declare(7, "Ask", peercall.Leadership, sharedRequestFields, blockFields)
)

func oracleRequestFields(w *peercall.Wire, r *oracleRequest) {
	w.Count(&r.Count, maxAsked)
	if w.Optional(r.Count > 0 || r.voted != raft.Voted{}) {
		leadingFields(w, &r.Leading)
	}
	votedFields(w, &r.voted)
}

func sharedRequestFields(w *peercall.Wire, r *oracleRequest) {
	var portions []raft.Portion
	if !w.Decoding() {
		portions = slices.Collect(r.Portions(r.Count))
	}
	w.ListUpTo(&portions, raft.MaxPortions, func(w *peercall.Wire, p *raft.Portion) {
		w.Count(&p.Count, maxAsked)
		leadingFields(w, &p.Leading)
		w.Bool(&p.Confined)
	})
	w.Require(len(portions) > 0)
	if w.Decoding() && len(portions) > 0 {
		r.Portion = raft.JoinPortions(portions)
	}
	votedFields(w, &r.voted)
}

func leadingFields(w *peercall.Wire, l *raft.Leading) {
	w.Uint(&l.ShardID)
	w.Uint(&l.Term)
}

// votedFields describes the optional fields that end a request.
func votedFields(w *peercall.Wire, v *raft.Voted) {
	if w.Optional(*v != raft.Voted{}) {
		w.Uint(&v.ReplicaID)
		w.Uint(&v.Term)
	}
	var witnesses []uint64
	for _, id := range v.Witnesses {
		if id != 0 {
			witnesses = append(witnesses, id)
		}
	}
	if w.Optional(len(witnesses) > 0) {
		w.List(&witnesses, (*peercall.Wire).Uint)
	}
	if w.Decoding() {
		copy(v.Witnesses[:], witnesses)
	}
}

// blockFields describes the oracle's response. It has the shards' activity only if the request asked for no revisions.
func blockFields(w *peercall.Wire, b *raft.Block) {
	w.Int(&b.First)
	w.Int(&b.Newest)
	w.Int(&b.Compacted)
	if !w.Optional(b.Activity != nil) {
		return
	}
	if w.Decoding() {
		b.Activity = new(raft.Activity)
	}
	activityFields(w, b.Activity)
}

// activityFields sends each slot as its excess over the floor, which is 0 for most.
func activityFields(w *peercall.Wire, a *raft.Activity) {
	w.Uint(&a.SystemIndex)
	w.Int(&a.Floor)
	for i, last := range &a.Last {
		excess := max(last-a.Floor, 0)
		w.Int(&excess)
		if w.Decoding() {
			a.Last[i] = a.Floor + excess
		}
	}
}

// Ask asks the oracle.
func (l *systemLeader) Ask(ctx context.Context, count int, by raft.Leading, voted raft.Voted) (raft.Block, error) {
	m := askMethod
	switch {
	case by.Rest != nil:
		m = askSharedMethod
	case by.Confined || count == 0:
		m = askConfinedMethod
	}
	return l.callIdempotent(ctx, m, oracleRequest{raft.Portion{Leading: by, Count: count}, voted})
}

// Every replica serves this method, from its log, which has a term before the replica votes in it.
var witnessMethod = peercall.System.Declare(5, "Witness", peercall.AnyNode, peercall.Nothing, func(w *peercall.Wire, v *raft.Voted) {
	w.Uint(&v.ReplicaID)
	w.Uint(&v.Term)
})

// Witness returns the term of a node's replica of the system shard.
func Witness(ctx context.Context, mesh peercall.Mesh, node uint64) (raft.Voted, error) {
	return witnessMethod.Call(ctx, mesh, node, peercall.None{})
}

// ServeWitness serves Witness with this node's replica of the system shard.
func ServeWitness(t *peercall.Table, replica *raft.Replica) {
	t.Serve(witnessMethod, func(context.Context, peercall.None) (raft.Voted, error) { return replica.Voted(), nil })
}

// checkedClaims has the results of system.Leader.CheckClaims.
type checkedClaims struct {
	since     raft.Since
	confirmed []bool
}

var checkClaimsMethod = peercall.System.Declare(4, "CheckClaims", peercall.Leadership,
	func(w *peercall.Wire, claims *[]raft.Claim) {
		w.List(claims, func(w *peercall.Wire, c *raft.Claim) {
			leadingFields(w, &c.Leading)
			sinceFields(w, &c.Since)
		})
	},
	func(w *peercall.Wire, c *checkedClaims) {
		sinceFields(w, &c.since)
		w.List(&c.confirmed, (*peercall.Wire).Bool)
	})

func sinceFields(w *peercall.Wire, s *raft.Since) {
	w.Uint(&s.Term)
	w.Uint(&s.Unnamed)
}

// CheckClaims asks the oracle about claims.
func (l *systemLeader) CheckClaims(ctx context.Context, claims []raft.Claim) (since raft.Since, confirmed []bool, err error) {
	c, err := l.callIdempotent(ctx, checkClaimsMethod, claims)
	return c.since, c.confirmed, err
}

func serveOracle(t *peercall.Table, l system.Leader) {
	ask := func(ctx context.Context, r oracleRequest) (raft.Block, error) {
		return l.Ask(ctx, r.Count, r.Leading, r.voted)
	}
	t.Serve(askMethod, ask)
	t.Serve(askSharedMethod, ask)
	t.Serve(askConfinedMethod, func(ctx context.Context, r oracleRequest) (raft.Block, error) {
		r.Confined = r.Term != 0
		return ask(ctx, r)
	})
	t.Serve(checkClaimsMethod, func(ctx context.Context, claims []raft.Claim) (checkedClaims, error) {
		since, confirmed, err := l.CheckClaims(ctx, claims)
		return checkedClaims{since, confirmed}, err
	})
}
