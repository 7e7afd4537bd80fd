package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
)

// addressed is a request for one data shard.
type addressed[Request any] struct {
	shardID uint64
	request Request
}

// shardMethod is a method of one data shard.
type shardMethod[Request, Response any] = peercall.Method[addressed[Request], Response]

// declareForShard declares a method whose request follows a shard's ID.
func declareForShard[Request, Response any](
	number byte, name string, basis peercall.Basis, request func(*peercall.Wire, *Request), response func(*peercall.Wire, *Response),
) *shardMethod[Request, Response] {
	return peercall.Shard.Declare(number, name, basis, func(w *peercall.Wire, a *addressed[Request]) {
		w.Uint(&a.shardID)
		request(w, &a.request)
	}, response)
}

// withLeader calls fn with the leader of a shard: this node's replica, or the leader that a provider passes calls on to.
type withLeader func(ctx context.Context, shardID uint64, fn func(context.Context, leader.Leader) error) error

// leaderHandlers has the handlers of the methods of declareForLeader, by number. It changes only while the package is initialized.
var leaderHandlers = map[byte]func(ctx context.Context, fields []byte, with withLeader) ([]byte, error){}

// declareForLeader declares a method that a data shard's leader serves, either directly or through a provider. The handler
// has only the calls of leader.Leader, which all confirm the leadership.
func declareForLeader[Request, Response any](
	number byte, name string, request func(*peercall.Wire, *Request), response func(*peercall.Wire, *Response),
	handle func(context.Context, leader.Leader, Request) (Response, error),
) *shardMethod[Request, Response] {
	m := declareForShard(number, name, peercall.Leadership, request, response)
	leaderHandlers[number] = func(ctx context.Context, fields []byte, with withLeader) ([]byte, error) {
		return m.Respond(ctx, fields, func(ctx context.Context, a addressed[Request]) (resp Response, err error) {
			err = with(ctx, a.shardID, func(ctx context.Context, l leader.Leader) error {
				resp, err = handle(ctx, l, a.request)
				return err
			})
			return resp, err
		})
	}
	return m
}

// replicas returns this node's replica of a data shard, or nil.
type replicas func(shardID uint64) *shard.Data

// ServeShards serves the methods of the data shards. get returns this node's replica of a shard, or nil.
func ServeShards(t *peercall.Table, get func(shardID uint64) *shard.Data) {
	local := replicas(get)
	for number, handle := range leaderHandlers {
		t.ServeEncoded(number, func(ctx context.Context, fields []byte) ([]byte, error) { return handle(ctx, fields, local.withLeader) })
	}
	t.Serve(closeRevisionsMethod, local.closeRevisions)
	t.Serve(fingerprintMethod, local.fingerprint)
}

// withLeader delays a call while a new leader does not serve yet, because the caller would only retry it.
func (get replicas) withLeader(ctx context.Context, shardID uint64, fn func(context.Context, leader.Leader) error) error {
	d := get(shardID)
	if d == nil {
		return raft.ErrNotLeader
	}
	if err := d.Replica().AwaitBegun(ctx); err != nil {
		return err
	}
	return fn(ctx, d)
}

// shardCalls makes the calls of one data shard.
type shardCalls struct {
	client
	shardID uint64
}

// ask makes an idempotent call.
func (l *shardCalls) ask[Request, Response any](ctx context.Context, m *shardMethod[Request, Response], req Request) (Response, error) {
	return l.callIdempotent(ctx, m, addressed[Request]{l.shardID, req})
}

// submit makes a call that writes.
func (l *shardCalls) submit[Request, Response any](ctx context.Context, m *shardMethod[Request, Response], req Request) (Response, error) {
	return l.callOnce(ctx, m, addressed[Request]{l.shardID, req})
}
