package remote

import (
	"context"
	"fmt"

	"github.com/latchkey-db/latchkey/internal/deadlock"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/shard/commit"
	"github.com/latchkey-db/latchkey/system"
)

// Server serves the calls of other nodes. Its fields are the parts of this node that the methods (methods.go) call.
// A starting node has only some of them.
type Server struct {
	// System is this node's replica of the system shard; nil until there is one.
	System system.Leader
	// SystemLog is the Raft side of that replica; nil until there is one.
	SystemLog *raft.Replica
	// Shard, if not nil, returns this node's replica of a data shard, or nil.
	Shard func(id uint64) *shard.Data
	// Provider serves gateways without a replica; nil until the node has a router.
	Provider *ProviderServer
	// Unfit, if not nil, reports that the node takes over no leadership: it is about to stop
	// or can't write.
	Unfit func() bool
	// TakeOver, if not nil, takes a leader's request that this node campaign for its shard.
	TakeOver func(shardID uint64, from raft.Leader)
	// Missed, if not nil, reports whether this node misses another.
	Missed func(node uint64) bool
	// Waits returns the waits of clients on this node; nil until clients are served.
	Waits func(clients []string) []deadlock.Wait
	// Open, if not nil, reports whether this node coordinates a transaction.
	Open func(id commit.ID) bool
	// Report, if not nil, takes the report of another node.
	Report func(report []byte) error
	// LockMetrics, if not nil, takes a batch from the lock metrics of another node.
	LockMetrics func(batch []byte) error
	// Version, if not nil, serves member.Member.AskVersion.
	Version func(ctx context.Context, announce uint32) (supported uint32, hold bool, err error)
	// Poll, if not nil, is raft.Host.ServePolls for all shards.
	Poll func(polls []raft.Poll) map[uint64]raft.Standing
	// RollbackChecked, if not nil, is rollback.Detector.Checked.
	RollbackChecked func() bool
	// Usage, if not nil, is usage.Service.Serve.
	Usage func(ctx context.Context, request []byte) ([]byte, error)
	// Expiries, if not nil, is expiries.Log.Serve.
	Expiries func() ([]byte, error)
	// Attest, if not nil, is keyring.Ring.Attest.
	Attest func(nonce []byte) []byte
	// ProposeKey, if not nil, is keyring.Ring.Propose.
	ProposeKey func(publicKey []byte) ([]byte, error)
	// Probe, if not nil, returns an encoded health.Probe of this node.
	Probe func(ctx context.Context) ([]byte, error)
	// Quotas, if not nil, serves a request to this node's enforcer of tenant quotas.
	Quotas func(ctx context.Context, request []byte) ([]byte, error)
	// Placement, if not nil, serves a request to this node's placement driver.
	Placement func(ctx context.Context, request []byte) ([]byte, error)
}

// Handle serves one request and returns its response.
func (s *Server) Handle(ctx context.Context, request []byte) []byte {
	response, err := s.serve(ctx, request)
	if err != nil {
		return failedAnswer(err)
	}
	return response
}

func (s *Server) serve(ctx context.Context, request []byte) ([]byte, error) {
	if len(request) == 0 {
		return nil, errMalformed
	}
	m, r := &methods[request[0]], &reader{rest: request[1:]}
	switch {
	case m.node != nil:
		return m.node(s, ctx, r)
	case m.data != nil:
		return s.serveData(ctx, m, r)
	}
	return nil, unknownMethod(request[0])
}

// unknownMethod rejects a method. Callers recognize the rejection by its text, so that must not change.
func unknownMethod(number byte) error { return fmt.Errorf("%w: method %d", errMalformed, number) }

func (s *Server) shard(id uint64) *shard.Data {
	if s.Shard == nil {
		return nil
	}
	return s.Shard(id)
}

// Unhurried reports whether a response may be delayed, because no caller waits for it. The gateway learns the outcome
// of a successfully forwarded command from its own replica.
func Unhurried(request, answer []byte) bool {
	return len(request) > 0 && (request[0] == methodForward || request[0] == methodForwardMany) && len(answer) == 1 && answer[0] == codeOK
}
