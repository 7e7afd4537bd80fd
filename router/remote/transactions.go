package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard/commit"
)

func finishesFields(w *peercall.Wire, list *[]commit.Finish) {
	w.Encoded(list, commit.AppendFinishes, commit.DecodeFinishes)
}

var finishMethod = declareForLeader(29, "Finish", finishesFields, peercall.Nothing,
	func(ctx context.Context, l leader.Leader, list []commit.Finish) (peercall.None, error) {
		return peercall.None{}, l.Finish(ctx, list)
	})

// Finish calls the leader's Finish.
func (l *shardCalls) Finish(ctx context.Context, list []commit.Finish) error {
	_, err := l.ask(ctx, finishMethod, list)
	return err
}

// transactionIDFields describes a list of exactly one ID.
func transactionIDFields(w *peercall.Wire, id *commit.ID) {
	ids := []commit.ID{*id}
	w.Encoded(&ids, func(dst []byte, ids []commit.ID) []byte { return commit.AppendIDs(dst, ids...) }, commit.DecodeIDs)
	w.Require(len(ids) == 1)
	if len(ids) == 1 {
		*id = ids[0]
	}
}

func outcomeFields(w *peercall.Wire, o *commit.Outcome) { w.Int(&o.Rev) }

var abortMethod = declareForLeader(30, "Abort", transactionIDFields, outcomeFields,
	func(ctx context.Context, l leader.Leader, id commit.ID) (commit.Outcome, error) {
		return l.Abort(ctx, id)
	})

// Abort calls the leader's Abort.
func (l *shardCalls) Abort(ctx context.Context, id commit.ID) (commit.Outcome, error) {
	return l.ask(ctx, abortMethod, id)
}

var resolveTransactionMethod = declareForLeader(31, "ResolveTransaction", transactionIDFields, outcomeFields,
	func(ctx context.Context, l leader.Leader, id commit.ID) (commit.Outcome, error) {
		return l.ResolveTransaction(ctx, id)
	})

// ResolveTransaction calls the leader's ResolveTransaction.
func (l *shardCalls) ResolveTransaction(ctx context.Context, id commit.ID) (commit.Outcome, error) {
	return l.ask(ctx, resolveTransactionMethod, id)
}

var openMethod = peercall.Node.Declare(42, "Open", peercall.AnyNode, transactionIDFields, (*peercall.Wire).Bool)

// Open asks a node whether it still coordinates a transaction.
func (l *Leaders) Open(ctx context.Context, id commit.ID) bool {
	open, err := openMethod.Call(ctx, l.Mesh, id.Node, id)
	return err == nil && open
}

// ServeCoordinator serves Leaders.Open. coordinates reports whether this node coordinates a transaction.
func ServeCoordinator(t *peercall.Table, coordinates func(commit.ID) bool) {
	t.Serve(openMethod, func(_ context.Context, id commit.ID) (bool, error) { return coordinates(id), nil })
}
