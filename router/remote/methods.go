package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
)

// This file has the number of every method, which is a request's first byte, and the table that serves them.
// Different releases communicate, so a number never changes and is never reused.

// Methods of the system shard.
const (
	methodSystemPropose byte = 1
	methodSystemConfirm byte = 2
	methodAsk           byte = 3
	methodCheckClaims   byte = 4
	// methodAskConfined is methodAsk for revisions that change only the requesting shard. If it requests none,
	// the response includes the shards' activity.
	methodAskConfined byte = 6
	// methodAskShared is methodAsk for the leaders of several shards.
	methodAskShared byte = 7
)

// Methods of one data shard, whose ID precedes the arguments.
const (
	methodForward            byte = 16
	methodConfirm            byte = 17
	methodCloseRevision      byte = 18
	methodRaise              byte = 19
	methodCompactTo          byte = 20
	methodRenew              byte = 21
	methodTimeToLive         byte = 22
	methodAwaitEnded         byte = 23
	methodRegister           byte = 24
	methodDrop               byte = 25
	methodApplied            byte = 26
	methodFinish             byte = 29
	methodAbort              byte = 30
	methodResolveTransaction byte = 31
	methodRenewAhead         byte = 32
	methodReleaseLeases      byte = 33
	methodCommitBound        byte = 70
	methodForwardMany        byte = 71
	methodFingerprint        byte = 72
	methodRenewBatch         byte = 73
)

// Methods of a provider, called by a gateway without a replica.
const (
	// methodProvider wraps a call of a data shard. Its response has the provider's status, the ID of the response's
	// remaining pieces or 0, and the wrapped call's response or the first piece of it.
	methodProvider byte = 48
	// methodWrite, methodQuery and methodWriteMany are sent only inside methodProvider or methodMetered.
	methodWrite byte = 49
	methodQuery byte = 50
	// methodPiece fetches the next piece of a large response.
	methodPiece byte = 51
	// methodWriteMany is methodWrite for several small writes.
	methodWriteMany byte = 52
	// methodMetered is methodProvider for a response that the gateway must have room for. The request also has that room, the
	// client and the urgency, and the response the size. If the room is too small, a provider does nothing and returns budget.ErrShort.
	methodMetered byte = 90
)

// Methods of a node as a whole.
const (
	// methodMissed asks whether the node has lost contact with a leader on another node.
	methodMissed byte = 28
	// methodCloseRevisions closes a revision on several shards that the node leads.
	methodCloseRevisions byte = 40
	// methodWaits lists the lock calls that wait on the node.
	methodWaits byte = 41
	// methodOpen asks whether the node still coordinates a transaction.
	methodOpen byte = 42
	// methodReport carries a node's report on the shards that it leads.
	methodReport byte = 43
	// methodPlacement carries a request to the node's placement driver.
	methodPlacement byte = 46
	// methodLockMetrics carries lock holds to a node that sees their ends.
	methodLockMetrics byte = 47
	methodTakeOver    byte = 61
	// methodQuotas carries a message of package tenant. It is sent only in a cluster that has quotas.
	methodQuotas byte = 80
	// methodVersion asks the node for the version of its binary, and optionally to announce it.
	methodVersion byte = 107
	// methodProbe asks the node to probe its replicas.
	methodProbe byte = 108
	// methodChecked asks whether the node has finished its check for a rollback.
	methodChecked byte = 115
	// methodAttest asks the node to prove which cluster token it wants.
	methodAttest byte = 120
	// methodUsage carries a message of package usage.
	methodUsage byte = 121
	// methodExpiries asks the node for the lock expiries that it remembers.
	methodExpiries byte = 122
	// methodProposeKey asks the node which random key it wants in place of a public one.
	methodProposeKey byte = 123
	// methodPoll carries the polls of a starting node.
	methodPoll byte = 130
)

// methods has a row for every method, at its number. Two rows with the same number do not compile.
var methods = [256]method{
	methodSystemPropose: systemMethod((*Server).systemPropose),
	methodSystemConfirm: systemMethod((*Server).systemConfirm),
	methodAsk:           oracleMethod(methodAsk),
	methodCheckClaims:   systemMethod((*Server).checkClaims),
	methodAskConfined:   oracleMethod(methodAskConfined),
	methodAskShared:     oracleMethod(methodAskShared),

	methodForward:            {data: serveForward},
	methodConfirm:            leaderMethod(serveConfirm),
	methodCloseRevision:      leaderMethod(serveCloseRevision),
	methodRaise:              leaderMethod(serveRaise),
	methodCompactTo:          leaderMethod(serveCompactTo),
	methodRenew:              leaderMethod(serveRenew),
	methodTimeToLive:         leaderMethod(serveTimeToLive),
	methodAwaitEnded:         leaderMethod(serveAwaitEnded),
	methodRegister:           leaderMethod(serveRegister),
	methodDrop:               leaderMethod(serveDrop),
	methodApplied:            {node: (*Server).applied},
	methodFinish:             leaderMethod(serveFinish),
	methodAbort:              leaderMethod(serveAbort),
	methodResolveTransaction: leaderMethod(serveResolveTransaction),
	methodRenewAhead:         leaderMethod(serveRenewAhead),
	methodReleaseLeases:      leaderMethod(serveReleaseLeases),
	methodCommitBound:        {data: serveCommitBound},
	methodForwardMany:        {data: serveForwardMany},
	methodFingerprint:        {data: serveFingerprint, anyReplica: true},
	methodRenewBatch:         {data: serveRenewBatch},

	methodProvider:  providerMethod(methodProvider),
	methodWrite:     {wrapped: serveWrite},
	methodQuery:     {}, // ProviderServer.carryOut serves it from the local replica
	methodWriteMany: {wrapped: serveWriteMany},
	methodPiece:     providerMethod(methodPiece),
	methodMetered:   providerMethod(methodMetered),

	methodMissed:         {node: (*Server).missed},
	methodCloseRevisions: {node: (*Server).closeRevisions},
	methodWaits:          {node: (*Server).waits},
	methodOpen:           {node: (*Server).open},
	methodReport:         {node: (*Server).report},
	methodPlacement:      {node: (*Server).placement},
	methodLockMetrics:    {node: (*Server).lockMetrics},
	methodTakeOver:       {node: (*Server).takeOver},
	methodQuotas:         {node: (*Server).quotas},
	methodVersion:        {node: (*Server).version},
	methodProbe:          {node: (*Server).probe},
	methodChecked:        {node: (*Server).rollbackChecked},
	methodProposeKey:     {node: (*Server).proposeKey},
	methodAttest:         {node: (*Server).attest},
	methodUsage:          {node: (*Server).usage},
	methodExpiries:       {node: (*Server).expiries},
	methodPoll:           {node: (*Server).poll},
}

// method says how a node serves one kind of request. If neither node nor data is set, Server.Handle rejects the request as unknown.
type method struct {
	// node serves the request with the Server's fields.
	node nodeCall
	// data serves the request on this node's replica of a data shard. It waits for a new leader to serve, unless anyReplica is set.
	data       dataCall
	anyReplica bool
	// wrapped, if not nil, serves the request inside methodProvider or methodMetered. The provider passes it on to the shard's leader.
	wrapped leaderCall
}

type (
	// nodeCall decodes a request's arguments and returns the whole response.
	nodeCall func(s *Server, ctx context.Context, r *reader) ([]byte, error)
	// dataCall and leaderCall only decode a request's arguments. The caller checks r before it runs the action.
	dataCall   func(d *shard.Data, r *reader) action
	leaderCall func(l leader.Leader, r *reader) action
	// action executes a decoded request, and appends its result to dst.
	action func(ctx context.Context, dst []byte) ([]byte, error)
)

// leaderMethod returns the row of a method that a data shard's leader serves, either directly or through a provider.
func leaderMethod(call leaderCall) method {
	return method{data: func(d *shard.Data, r *reader) action { return call(d, r) }, wrapped: call}
}
