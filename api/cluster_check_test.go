package api

import (
	"errors"
	"net/http"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/internal/format/clusterid"
)

func TestRequestsForAnotherClusterHaveNoEffect(t *testing.T) {
	r := start(t, nil)
	w, kv := newWeb(t, r), pb.NewKVClient(r.conn)
	stored := func() *pb.RangeResponse {
		resp, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
		check(t, err)
		return resp
	}
	own := clusterid.Format(stored().Header.ClusterId)

	const acquire = `{"lock_key":"l","lease_time_ms":10000}`
	status, body := w.ask(http.MethodPost, "locks/acquire", acquire, clusterid.Header, "other")
	diff(t, []any{http.StatusMisdirectedRequest, "wrong_cluster"}, []any{status, body["error_code"]})
	status, _ = w.post("/v3/kv/put", `{"key":"YQ=="}`, clusterid.Header, "other")
	diff(t, http.StatusMisdirectedRequest, status)

	other := metadata.AppendToOutgoingContext(t.Context(), clusterid.Key, "other")
	var header metadata.MD
	if _, err := kv.Put(other, &pb.PutRequest{Key: []byte("a")}, grpc.Header(&header)); !errors.Is(err, apierr.ErrWrongCluster) {
		t.Errorf("a put returned %v", err)
	}
	diff(t, []string{own}, header[clusterid.Key])
	stream, err := pb.NewLeaseClient(r.conn).LeaseKeepAlive(other)
	check(t, err)
	if _, err := stream.Recv(); !errors.Is(err, apierr.ErrWrongCluster) {
		t.Errorf("a stream returned %v", err)
	}
	diff(t, int64(0), stored().Count)

	status, _ = w.ask(http.MethodPost, "locks/acquire", acquire, clusterid.Header, own)
	diff(t, http.StatusOK, status)
}

func TestResponsesNameTheCluster(t *testing.T) {
	r := start(t, nil)
	kv := pb.NewKVClient(r.conn)
	var header metadata.MD
	resp, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("a")}, grpc.Header(&header))
	check(t, err)
	diff(t, []string(nil), header[clusterid.Key]) // etcd's clients get etcd's headers
	own := clusterid.Format(resp.Header.ClusterId)
	for _, wanted := range []string{own, clusterid.Any} {
		ctx := metadata.AppendToOutgoingContext(t.Context(), clusterid.Key, wanted)
		_, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("a")}, grpc.Header(&header))
		check(t, err)
		diff(t, []string{own}, header[clusterid.Key])
	}
	for _, path := range []string{"/version", "/api/v1/locks", "/nothing"} {
		resp := newWeb(t, r).send(t.Context(), http.MethodGet, path, "")
		check(t, resp.Body.Close())
		diff(t, own, resp.Header.Get(clusterid.Header))
	}
}
