package api

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
)

// requestTimes is the latency histogram of backend requests.
type requestTimes struct{ seconds *prometheus.HistogramVec }

func newRequestTimes() requestTimes {
	return requestTimes{prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Namespace: "etcd", Subsystem: "server", Name: "request_duration_seconds",
		Help:    "Request latency in seconds, by type and success.",
		Buckets: prometheus.ExponentialBuckets(0.001, 2, 14),
	}, []string{"type", "success"})}
}

func (t requestTimes) of(kind string, err error) prometheus.Observer {
	return t.seconds.WithLabelValues(kind, strconv.FormatBool(err == nil))
}

// timed calls the backend and records the latency.
func timed[Request, Response any](
	ctx context.Context, t requestTimes, kind string, r Request, call func(context.Context, Request) (Response, error),
) (Response, error) {
	began := time.Now()
	resp, err := call(ctx, r)
	t.of(kind, err).Observe(time.Since(began).Seconds())
	return resp, err
}

// measure wraps the backend to record latencies. The wrappers embed nothing, so a new method does not compile until it
// is handled here.
func (t requestTimes) measure(b *contract.Backend) {
	b.Store = measuredStore{b.Store, t}
	b.Leases = measuredLeases{b.Leases, t}
	b.Users = measuredUsers{b.Users, t}
	b.Cluster = measuredCluster{b.Cluster, t}
}

// measuredStore is a Store whose requests are measured.
type measuredStore struct {
	store contract.Store
	times requestTimes
}

// BatchShard is not measured.
func (m measuredStore) BatchShard(key []byte) (uint64, bool) { return m.store.BatchShard(key) }

// Write measures the writes that are not declined. Those of a batch have the same type.
func (m measuredStore) Write(ctx context.Context, b contract.Batch) {
	began := time.Now()
	m.store.Write(ctx, b)
	took, kind := time.Since(began).Seconds(), typeOfWrite(b.Writes[0])
	succeeded := m.times.of(kind, nil)
	for _, w := range b.Writes {
		if w.Err == nil {
			succeeded.Observe(took)
		} else if declined(w.Err) == "" {
			m.times.of(kind, w.Err).Observe(took)
		}
	}
}

// typeOfWrite returns etcd's label for a write. A lock command counts as a transaction.
func typeOfWrite(w *contract.Write) string {
	switch r := w.Request.(type) {
	case *pb.PutRequest:
		return "Put"
	case *pb.DeleteRangeRequest:
		return "DeleteRange"
	case *pb.TxnRequest:
		if isReadOnly(r) {
			return "ReadonlyTxn"
		}
	}
	return "Txn"
}

// Read measures range requests and the reads of queues, but not the lock service's peeks and checks of single entries.
func (m measuredStore) Read(ctx context.Context, q contract.Query) (*pb.RangeResponse, error) {
	if q.Consistency.Internal() || q.Consistency == contract.InShard && q.Filter == contract.AllKeys {
		return m.store.Read(ctx, q)
	}
	return timed(ctx, m.times, "Range", q, m.store.Read)
}

// Compact is measured.
func (m measuredStore) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	return timed(ctx, m.times, "Compaction", r, m.store.Compact)
}

// LeaseRenewAhead is not measured.
func (m measuredStore) LeaseRenewAhead(ctx context.Context, id int64, key []byte) (ttl int64, proved contract.RangeFunc, err error) {
	return m.store.LeaseRenewAhead(ctx, id, key)
}

// LeaseNear is not measured.
func (m measuredStore) LeaseNear(key []byte) int64 { return m.store.LeaseNear(key) }

// Divided is not measured.
func (m measuredStore) Divided(key, end []byte) bool { return m.store.Divided(key, end) }

// RangeStream is not measured.
func (m measuredStore) RangeStream(ctx context.Context, r *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error {
	return m.store.RangeStream(ctx, r, maxBytes, emit)
}

// measuredLeases are Leases whose changes are measured.
type measuredLeases struct {
	leases contract.Leases
	times  requestTimes
}

// LeaseGrant is measured.
func (m measuredLeases) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return timed(ctx, m.times, "LeaseGrant", r, m.leases.LeaseGrant)
}

// LeaseRevoke is measured.
func (m measuredLeases) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return timed(ctx, m.times, "LeaseRevoke", r, m.leases.LeaseRevoke)
}

// LeaseRenew is not measured.
func (m measuredLeases) LeaseRenew(ctx context.Context, id int64, admit contract.AdmitFunc) (*pb.LeaseKeepAliveResponse, error) {
	return m.leases.LeaseRenew(ctx, id, admit)
}

// LeaseRenewBatch is not measured.
func (m measuredLeases) LeaseRenewBatch(ctx context.Context, ids []int64) (ttls []int64) {
	return m.leases.LeaseRenewBatch(ctx, ids)
}

// LeaseTimeToLive is not measured.
func (m measuredLeases) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	return m.leases.LeaseTimeToLive(ctx, r)
}

// LeaseLeases is not measured.
func (m measuredLeases) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return m.leases.LeaseLeases(ctx, r)
}

// KnowsDataLeader is not measured.
func (m measuredLeases) KnowsDataLeader() bool { return m.leases.KnowsDataLeader() }

// measuredUsers are Users whose changes are measured.
type measuredUsers struct {
	users contract.Users
	times requestTimes
}

// Users is not measured.
func (m measuredUsers) Users(ctx context.Context) (*auth.State, error) { return m.users.Users(ctx) }

// ProveUsers is not measured.
func (m measuredUsers) ProveUsers(ctx context.Context, users *auth.State) error {
	return m.users.ProveUsers(ctx, users)
}

// ProveAuthDisabled is not measured.
func (m measuredUsers) ProveAuthDisabled(ctx context.Context, users *auth.State) (proved bool, err error) {
	return m.users.ProveAuthDisabled(ctx, users)
}

// ConfirmUsers is not measured.
func (m measuredUsers) ConfirmUsers(ctx context.Context) (*auth.State, error) {
	return m.users.ConfirmUsers(ctx)
}

// ChangeUsers is measured by the type of change.
func (m measuredUsers) ChangeUsers(ctx context.Context, r *pb.InternalRaftRequest) error {
	_, err := timed(ctx, m.times, changeOf(r), r, func(ctx context.Context, r *pb.InternalRaftRequest) (struct{}, error) {
		return struct{}{}, m.users.ChangeUsers(ctx, r)
	})
	return err
}

// Login is measured as "Authenticate".
func (m measuredUsers) Login(ctx context.Context, user, prefix string) (token string, err error) {
	return timed(ctx, m.times, "Authenticate", user, func(ctx context.Context, user string) (string, error) {
		return m.users.Login(ctx, user, prefix)
	})
}

// changeOf returns etcd's metric label for an auth change.
func changeOf(r *pb.InternalRaftRequest) string {
	name := "Unknown"
	r.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		if f.Message() == nil || f.Message().FullName() == proto.MessageName(r.GetHeader()) {
			return true
		}
		name = strings.TrimSuffix(string(f.Message().Name()), "Request")
		return false
	})
	return name
}

// measuredCluster is a Cluster whose changes are measured.
type measuredCluster struct {
	cluster contract.Cluster
	times   requestTimes
}

// RaiseAlarm is measured as "Alarm".
func (m measuredCluster) RaiseAlarm(ctx context.Context, member uint64, a pb.AlarmType) ([]*pb.AlarmMember, error) {
	return timed(ctx, m.times, "Alarm", a, func(ctx context.Context, a pb.AlarmType) ([]*pb.AlarmMember, error) {
		return m.cluster.RaiseAlarm(ctx, member, a)
	})
}

// ClearAlarm is measured as "Alarm".
func (m measuredCluster) ClearAlarm(ctx context.Context, member uint64, a pb.AlarmType) ([]*pb.AlarmMember, error) {
	return timed(ctx, m.times, "Alarm", a, func(ctx context.Context, a pb.AlarmType) ([]*pb.AlarmMember, error) {
		return m.cluster.ClearAlarm(ctx, member, a)
	})
}

// IsLearner is not measured.
func (m measuredCluster) IsLearner() bool { return m.cluster.IsLearner() }

// Members is not measured.
func (m measuredCluster) Members(ctx context.Context, linearizable bool) ([]*pb.Member, error) {
	return m.cluster.Members(ctx, linearizable)
}

// AddMember is not measured.
func (m measuredCluster) AddMember(ctx context.Context, peerURLs []string, learner bool) (id uint64, err error) {
	return m.cluster.AddMember(ctx, peerURLs, learner)
}

// PromoteMember is not measured.
func (m measuredCluster) PromoteMember(ctx context.Context, id uint64) error {
	return m.cluster.PromoteMember(ctx, id)
}

// RemoveMember is not measured.
func (m measuredCluster) RemoveMember(ctx context.Context, id uint64) error {
	return m.cluster.RemoveMember(ctx, id)
}

// UpdateMember is not measured.
func (m measuredCluster) UpdateMember(ctx context.Context, id uint64, peerURLs []string) error {
	return m.cluster.UpdateMember(ctx, id, peerURLs)
}

// Alarms is not measured.
func (m measuredCluster) Alarms() []*pb.AlarmMember { return m.cluster.Alarms() }

// ConfirmAlarms is not measured.
func (m measuredCluster) ConfirmAlarms(ctx context.Context) error {
	return m.cluster.ConfirmAlarms(ctx)
}

// ConfirmSize is not measured.
func (m measuredCluster) ConfirmSize(ctx context.Context) error {
	return m.cluster.ConfirmSize(ctx)
}

// ClusterID is not measured.
func (m measuredCluster) ClusterID() uint64 { return m.cluster.ClusterID() }

// MemberID is not measured.
func (m measuredCluster) MemberID() uint64 { return m.cluster.MemberID() }

// Term is not measured.
func (m measuredCluster) Term() uint64 { return m.cluster.Term() }

// Leader is not measured.
func (m measuredCluster) Leader() uint64 { return m.cluster.Leader() }
