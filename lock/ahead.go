package lock

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Who is the second of a queue asks ahead for what it will need when its turn comes: its lease is renewed,
// without a proof. What proves it is that the release applies here, if the leader has proposed that after it was
// asked (raft.Mark). Then the grant costs no message more.

// maxAhead bounds how long before a grant that was asked for. What is older is asked anew: the client is to have
// the whole of its time, and is not to hear of the past.
const maxAhead = 100 * time.Millisecond

// ahead is what was asked ahead.
type ahead struct {
	began  time.Time
	ttl    int64
	proved func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error)
}

// renewAhead renews an entry's lease without a read barrier. On success it sends the result to answer, which is buffered.
func (s *Service) renewAhead(ctx context.Context, p Place, answer chan<- ahead) {
	a := ahead{began: time.Now()}
	var err error
	// What fails is asked again when the turn has come.
	if a.ttl, a.proved, err = s.store.LeaseRenewAhead(ctx, p.Lease, []byte(p.Key)); err == nil && a.ttl > 0 {
		answer <- a
	}
}

// grantAhead returns the grant of a ticket whose turn has come, using the renewal that was made ahead. It
// returns nil if there is none, if it is too old or unconfirmed, or if the entry has changed.
func (t *ticket) grantAhead(ctx context.Context, asked <-chan ahead) (*Grant, error) {
	var a ahead
	select {
	case a = <-asked:
	default:
		return nil, nil
	}
	resp, err := a.proved(ctx, t.entry.find())
	if err != nil || resp == nil || time.Since(a.began) > maxAhead {
		return nil, err
	}
	if !t.entry.is(resp) {
		return nil, ErrLost
	}
	// An entry that was never rewritten lists no other attempt, and has the lease that was renewed.
	if resp.Kvs[0].ModRevision != t.entry.Token {
		return nil, nil
	}
	t.rev = max(t.rev, resp.Header.Revision)
	return t.grant(life(a.began, a.ttl)), nil
}
