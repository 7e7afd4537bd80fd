package api

import (
	"context"
	"net/http"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/lockhttp"
	"github.com/latchkey-db/latchkey/internal/format/clusterid"
)

// clusterCheck names the node's cluster in responses, and rejects the requests that are meant for another.
// See docs/design/cluster-check.md.
type clusterCheck struct {
	id string
}

func (c clusterCheck) rejects(wanted []string) bool {
	return slices.ContainsFunc(wanted, func(id string) bool { return id != c.id && id != clusterid.Any })
}

// call checks a gRPC call or stream. It names the cluster only if the request has the header, because a response header
// would keep other gRPC clients from retrying a failed call.
func (c clusterCheck) call(ctx context.Context) error {
	wanted := metadata.ValueFromIncomingContext(ctx, clusterid.Key)
	if len(wanted) == 0 {
		return nil
	}
	_ = grpc.SetHeader(ctx, metadata.Pairs(clusterid.Key, c.id)) // fails only if the call has ended
	if c.rejects(wanted) {
		return apierr.ErrWrongCluster
	}
	return nil
}

// http checks the requests of next.
func (c clusterCheck) http(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(clusterid.Header, c.id)
		if c.rejects(r.Header.Values(clusterid.Header)) {
			lockhttp.Reject(w, r, http.StatusMisdirectedRequest, apierr.ErrWrongCluster)
			return
		}
		next.ServeHTTP(w, r)
	})
}
