package api

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"golang.org/x/time/rate"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/keyspace"
)

// slowPerSecond limits the records of slow requests, because under overload every request is slow.
const slowPerSecond = 10

// requestLog writes the audit and slow-request records.
type requestLog struct {
	log  *slog.Logger
	gate *keyspace.Gate
	// slow is the duration above which a request is logged.
	slow    time.Duration
	limiter *rate.Limiter
	// omitted counts the slow requests that the limiter has dropped since the last record.
	omitted atomic.Int64
}

func newRequestLog(log *slog.Logger, g *keyspace.Gate, slow time.Duration) *requestLog {
	return &requestLog{log: log, gate: g, slow: slow, limiter: rate.NewLimiter(slowPerSecond, slowPerSecond)}
}

// ended logs a finished request if it was slow. It skips audited requests, whose audit record already has the duration.
func (l *requestLog) ended(ctx context.Context, req any, method string, took time.Duration, err error) {
	if took <= l.slow || mayBlock(req) {
		return
	}
	if _, _, ok := audited(req); !ok {
		l.logSlow(ctx, req, method, took, err)
	}
}

// audit runs a change and writes its audit record.
func (l *requestLog) audit(ctx context.Context, action, target string, details []slog.Attr, change func() error) error {
	user := l.user(ctx) // the change may invalidate the caller's token
	began := time.Now()
	err := change()
	attrs := append([]slog.Attr{
		slog.String("action", action), slog.String("user", user), slog.String("remote", remoteOf(ctx)), slog.String("target", bounded.Message(target)),
	}, details...)
	l.log.LogAttrs(ctx, slog.LevelInfo, "audit", append(attrs, slog.Duration("duration", time.Since(began)), resultOf(err))...)
	return err
}

func (l *requestLog) logSlow(ctx context.Context, req any, method string, took time.Duration, err error) {
	if !l.limiter.Allow() {
		l.omitted.Add(1)
		return
	}
	noWait, cancel := context.WithCancel(ctx)
	cancel() // looking up the user must not delay the response further
	attrs := []slog.Attr{
		slog.String("method", method), slog.String("user", l.user(noWait)), slog.String("remote", remoteOf(ctx)),
		slog.String("key", bounded.Message(keyOf(req))), slog.Duration("duration", took), resultOf(err),
	}
	if n := l.omitted.Swap(0); n > 0 {
		attrs = append(attrs, slog.Int64("omitted", n))
	}
	l.log.LogAttrs(ctx, slog.LevelWarn, "slow request", attrs...)
}

// user returns the caller's name, or nothing if it is not authenticated.
func (l *requestLog) user(ctx context.Context) string {
	if _, id, err := l.gate.Identify(ctx); err == nil {
		return id.User
	}
	return ""
}

func resultOf(err error) slog.Attr {
	if err != nil {
		return slog.String("result", bounded.Message(apierr.Text(err)))
	}
	return slog.String("result", "ok")
}

// mayBlock reports whether a request waits for other clients, so that its duration says nothing about the server.
func mayBlock(req any) bool {
	switch r := req.(type) {
	case *v3lockpb.LockRequest, *v3electionpb.CampaignRequest:
		return true
	case *latchkeyv1.AcquireRequest:
		return r.GetBlockTimeMs() > 0
	}
	return false
}

// keyOf returns the key or lock that a request is about: for a transaction, that of its first comparison.
func keyOf(req any) string {
	switch r := req.(type) {
	case interface{ GetKey() []byte }:
		return string(r.GetKey())
	case interface{ GetLockKey() string }:
		return r.GetLockKey()
	case *pb.TxnRequest:
		if len(r.GetCompare()) > 0 {
			return string(r.GetCompare()[0].GetKey())
		}
	}
	return ""
}

// audited reports whether a request is a force-release or an administrative change, and describes it.
// Passwords and values are never part of the description.
func audited(req any) (target string, details []slog.Attr, ok bool) {
	with := func(attrs ...slog.Attr) []slog.Attr { return attrs }
	str := func(name, value string) slog.Attr { return slog.String(name, bounded.Message(value)) }
	member := func(id uint64) string { return fmt.Sprintf("%x", id) }
	node := func(id uint64) slog.Attr { return slog.String("node", member(id)) }
	switch r := req.(type) {
	case *latchkeyv1.ForceReleaseRequest:
		return r.GetLockKey(), with(slog.Int64("fencing_token", r.GetFencingToken()), str("reason", r.GetReason())), true

	case *pb.AuthEnableRequest, *pb.AuthDisableRequest, *pb.DefragmentRequest:
		return "", nil, true
	case *pb.AuthUserAddRequest, *pb.AuthUserDeleteRequest, *pb.AuthUserChangePasswordRequest, *pb.AuthRoleAddRequest:
		named, ok := r.(interface{ GetName() string })
		return named.GetName(), nil, ok
	case *pb.AuthUserGrantRoleRequest:
		return r.GetUser(), with(str("role", r.GetRole())), true
	case *pb.AuthUserRevokeRoleRequest:
		return r.GetName(), with(str("role", r.GetRole())), true
	case *pb.AuthRoleDeleteRequest:
		return r.GetRole(), nil, true
	case *pb.AuthRoleGrantPermissionRequest:
		p := r.GetPerm()
		return r.GetName(), with(str("permission", p.GetPermType().String()), str("key", string(p.GetKey())), str("range_end", string(p.GetRangeEnd()))), true
	case *pb.AuthRoleRevokePermissionRequest:
		return r.GetRole(), with(str("key", string(r.GetKey())), str("range_end", string(r.GetRangeEnd()))), true

	case *pb.MemberAddRequest:
		return strings.Join(r.GetPeerURLs(), ","), with(slog.Bool("learner", r.GetIsLearner())), true
	case *pb.MemberUpdateRequest:
		return member(r.GetID()), with(node(r.GetID()), str("new_peer_urls", strings.Join(r.GetPeerURLs(), ","))), true
	case *pb.MemberRemoveRequest:
		return member(r.GetID()), nil, true
	case *pb.MemberPromoteRequest:
		return member(r.GetID()), with(node(r.GetID())), true
	case *pb.MoveLeaderRequest:
		return member(r.GetTargetID()), with(node(r.GetTargetID())), true
	case *pb.AlarmRequest:
		if r.GetAction() != pb.AlarmRequest_GET {
			return member(r.GetMemberID()), with(str("alarm", r.GetAlarm().String()), str("change", r.GetAction().String())), true
		}
	case *pb.CompactionRequest:
		return fmt.Sprint(r.GetRevision()), nil, true
	}
	return "", nil, false
}
