package api

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/expiries"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/share"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/lock"
)

// maxExpiryBytes bounds a list of expiries to half of gRPC's default message limit.
const maxExpiryBytes = 2 << 20

// sharedExpiries lets concurrent callers share the requests to the other nodes.
func (s *Server) sharedExpiries() *share.Share[struct{}, *latchkeyv1.ListExpiriesResponse] {
	return &share.Share[struct{}, *latchkeyv1.ListExpiriesResponse]{
		Join: share.Same[struct{}],
		Ask: func(ctx context.Context, _ struct{}) (*latchkeyv1.ListExpiriesResponse, error) {
			return s.config.Expiries.Collect(ctx, s.config.Peers), nil
		},
		Go: func(fn func(context.Context)) error {
			if started := s.background.Go(fn); !started {
				return keyspace.ErrStopping
			}
			return nil
		},
	}
}

// ListExpiries returns the recent expiries of the locks that the caller may read.
func (s *locksService) ListExpiries(ctx context.Context, r *latchkeyv1.ListExpiriesRequest) (*latchkeyv1.ListExpiriesResponse, error) {
	return s.runLockCall(ctx, func(ctx context.Context) (*latchkeyv1.ListExpiriesResponse, error) {
		if r.GetLimit() < 0 || r.GetLimit() > lock.MaxListed {
			return nil, &lock.FieldError{Field: "limit", Reason: fmt.Sprintf("must be from 1 to %d", lock.MaxListed)}
		}
		if len(r.GetHolder()) > lock.MaxClient {
			return nil, &lock.FieldError{Field: "holder", Reason: fmt.Sprintf("must not be longer than %d bytes", lock.MaxClient)}
		}
		if err := s.gate.Require(ctx, keyspace.NeedUser); err != nil {
			return nil, err
		}
		all, err := s.expiries.Get(ctx, struct{}{})
		if err != nil {
			return nil, err
		}
		readable, err := s.gate.Readable(ctx)
		if err != nil {
			return nil, err
		}
		return selectExpiries(all, r, readable)
	})
}

// selectExpiries applies a request to the expiries of all nodes. It takes a lock's name from its holder's key, because
// lock_key cannot carry invalid UTF-8.
func selectExpiries(
	all *latchkeyv1.ListExpiriesResponse, r *latchkeyv1.ListExpiriesRequest, readable func(prefix []byte) bool,
) (*latchkeyv1.ListExpiriesResponse, error) {
	rest, err := expiriesFrom(all.GetExpiries(), r.GetCursor())
	if err != nil {
		return nil, err
	}
	resp := &latchkeyv1.ListExpiriesResponse{SilentNodes: all.GetSilentNodes(), CompleteMs: all.GetCompleteMs()}
	limit, size := cmp.Or(int(r.GetLimit()), defaultListed), 0
	for _, e := range rest {
		queue := keys.Directory(e.GetHolder().GetKey())
		wanted := bytes.HasPrefix(queue, []byte(r.GetPrefix())) && (r.GetLockKey() == "" || string(queue) == r.GetLockKey()+"/")
		if !wanted || !expiries.Mentions(e.GetHolder(), r.GetHolder()) || !readable(queue) {
			continue
		}
		if len(resp.Expiries) == limit || size > maxExpiryBytes {
			resp.More, resp.Cursor = true, encodeCursor(fmt.Sprintf("%d:%s", e.GetRevision(), e.GetHolder().GetKey()))
			break
		}
		resp.Expiries, size = append(resp.Expiries, e), size+proto.Size(e)
	}
	return resp, nil
}

// expiriesFrom returns the expiries from a cursor on. A cursor has the revision and key of its page's first expiry, so it works
// at every node, and after that record has been dropped.
func expiriesFrom(all []*latchkeyv1.Expiry, cursor string) ([]*latchkeyv1.Expiry, error) {
	if cursor == "" {
		return all, nil
	}
	text, err := decodeCursor(cursor)
	if err != nil {
		return nil, err
	}
	digits, key, found := strings.Cut(text, ":")
	rev, err := strconv.ParseInt(digits, 10, 64)
	if !found || err != nil {
		return nil, errCursor
	}
	first, _ := slices.BinarySearchFunc(all, &latchkeyv1.Expiry{Revision: rev, Holder: &latchkeyv1.Place{Key: []byte(key)}}, expiries.Compare)
	return all[first:], nil
}
