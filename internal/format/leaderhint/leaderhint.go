// Package leaderhint defines the gRPC metadata with which a server tells a client a node that has its
// request's shard. A hint only saves a hop: any node serves any request.
package leaderhint

import (
	"context"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

const (
	// askKey in a request's metadata asks for a hint.
	askKey = "latchkey-route"
	// leaderKey in a response's trailer is that node's member ID in hexadecimal.
	leaderKey = "latchkey-leader"
	// startKey and endKey in the trailer bound the keys that the hint holds for.
	startKey = "latchkey-start-bin"
	endKey   = "latchkey-end-bin"

	// maxBound is the longest bound that is sent, in bytes. Proxies limit the size of trailers.
	maxBound = 1024
)

// Hint names a replica of a shard, which need not lead it.
type Hint struct {
	// Leader is a member ID.
	Leader uint64
	// Span is nil if the hint holds only for the request's key or lease.
	Span *Span
}

// Span is the keys [Start, End). An empty End means no upper bound.
type Span struct{ Start, End string }

// Contains reports whether key is in the span.
func (s Span) Contains(key string) bool { return s.Start <= key && (s.End == "" || key < s.End) }

// Ask returns a context whose requests ask for a hint.
func Ask(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, askKey, "1")
}

// Asked reports whether an incoming request asks for a hint.
func Asked(ctx context.Context) bool { return len(metadata.ValueFromIncomingContext(ctx, askKey)) > 0 }

// Subject returns the key or the lease whose shard serves a request. Both are zero if there is none.
func Subject(request any) (key string, lease int64) {
	switch r := request.(type) {
	case interface{ GetLockKey() string }:
		return LockKey(r.GetLockKey()), 0
	case *latchkeyv1.RenewSessionRequest:
		return "", r.GetSessionId()
	case *pb.RangeRequest:
		return string(r.GetKey()), 0
	case *pb.TxnRequest:
		if len(r.GetCompare()) > 0 {
			return string(r.GetCompare()[0].GetKey()), 0
		}
	}
	return "", 0
}

// LockKey returns the key that stands for a lock: the prefix of its queue. It is empty if the name is.
func LockKey(name string) string {
	if name == "" {
		return ""
	}
	return name + "/"
}

// Trailer encodes the hint.
func (h Hint) Trailer() metadata.MD {
	md := metadata.MD{leaderKey: {strconv.FormatUint(h.Leader, 16)}}
	if h.Span != nil && max(len(h.Span.Start), len(h.Span.End)) <= maxBound {
		md[startKey], md[endKey] = []string{h.Span.Start}, []string{h.Span.End}
	}
	return md
}

// Parse decodes a response's trailer. It returns the zero Hint if there is no valid one.
func Parse(md metadata.MD) Hint {
	if len(md[leaderKey]) != 1 {
		return Hint{}
	}
	leader, err := strconv.ParseUint(md[leaderKey][0], 16, 64)
	if err != nil {
		return Hint{}
	}
	h := Hint{Leader: leader}
	if start, end := md[startKey], md[endKey]; len(start) == 1 && len(end) == 1 {
		h.Span = &Span{Start: start[0], End: end[0]}
	}
	return h
}

// Message encodes the hint for a lock stream. It returns nil for the zero Hint.
func (h Hint) Message() *latchkeyv1.LeaderHint {
	switch {
	case h.Leader == 0:
		return nil
	case h.Span == nil || max(len(h.Span.Start), len(h.Span.End)) > maxBound:
		return &latchkeyv1.LeaderHint{MemberId: h.Leader}
	default:
		return &latchkeyv1.LeaderHint{MemberId: h.Leader, HasSpan: true, Start: []byte(h.Span.Start), End: []byte(h.Span.End)}
	}
}

// FromMessage is the inverse of Hint.Message.
func FromMessage(m *latchkeyv1.LeaderHint) Hint {
	h := Hint{Leader: m.GetMemberId()}
	if m.GetHasSpan() {
		h.Span = &Span{Start: string(m.GetStart()), End: string(m.GetEnd())}
	}
	return h
}
