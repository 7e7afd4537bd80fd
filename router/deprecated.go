package router

import (
	"context"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// announcerOf adapts w's optional Announce method, which receives the backup's size in advance. It returns nil if w has none.
func announcerOf(w io.Writer) backup.Sizer {
	if sized, ok := w.(announcer); ok {
		return totalOnly{sized}
	}
	return nil
}

type announcer interface{ Announce(size int64) error }

// totalOnly is a backup.Sizer that ignores the progress.
type totalOnly struct{ announcer }

// Measuring does nothing.
func (totalOnly) Measuring(int64) error { return nil }

// LeaseRenew renews a lease at the moment of the call.
func (r *Router) LeaseRenew(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error) {
	return backend{r}.LeaseRenew(ctx, id, contract.Carried[contract.AdmitFunc](ctx, nil))
}

func carriedScope(ctx context.Context) *contract.Scope {
	return contract.Carried[*contract.Scope](ctx, nil)
}
