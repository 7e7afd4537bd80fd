package api

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/keyspace"
)

// The versions that the server reports are those of the etcd API that it implements.
const (
	// ServerVersion is the etcd release whose behavior the server matches. Clients use it to detect features.
	ServerVersion = "3.7.5"
	// ClusterVersion is reported as etcd's cluster and storage version. It is unrelated to Latchkey's own cluster version.
	ClusterVersion = "3.7.0"

	clusterMajor, clusterMinor = 3, 7
	// clusterVersionShort is ClusterVersion in the form of Downgrade responses.
	clusterVersionShort = "3.7"
)

var (
	errNoDowngrade = apierr.Unimplemented("latchkey: there is no older version to downgrade to")
	// errTransferTimeout is etcd's error for a leadership transfer that times out.
	errTransferTimeout = apierr.Unknown("etcdserver: request timed out, leader transfer took too long")
)

// maintenanceService is etcd's Maintenance service.
type maintenanceService struct {
	pb.UnsafeMaintenanceServer

	keyspace *keyspace.Keyspace
	router   Router
	node     Node
	cluster  Cluster
	headers  keyspace.Headers
	gate     *keyspace.Gate
	metrics  *maintenanceMetrics
	hashes   *budget.Budget
}

var _ pb.MaintenanceServer = (*maintenanceService)(nil)

// Status returns this node's version, sizes, Raft state and alarms.
func (s *maintenanceService) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	if err := ctx.Err(); err != nil {
		return nil, apierr.Status(err)
	}
	if err := s.gate.Require(ctx, keyspace.NeedUser); err != nil {
		return nil, err
	}
	node := s.node.Status()
	size := max(s.router.DBSize(), 1) // etcd's file is never empty, and etcdctl divides by its size
	resp := &pb.StatusResponse{
		Header:           s.headers.Current(),
		Version:          ServerVersion,
		DbSize:           size,
		DbSizeInUse:      size, // a logical size has no free pages, so defrag cannot lower it
		DbSizeQuota:      s.keyspace.Limits.QuotaBytes,
		Leader:           s.cluster.Leader(),
		RaftIndex:        node.RaftIndex,
		RaftAppliedIndex: node.RaftAppliedIndex,
		RaftTerm:         s.cluster.Term(),
		StorageVersion:   ClusterVersion,
		DowngradeInfo:    &pb.DowngradeInfo{},
		IsLearner:        s.cluster.IsLearner(),
	}
	if resp.Leader == 0 {
		resp.Errors = append(resp.Errors, apierr.Text(apierr.ErrNoLeader))
	}
	for _, a := range s.cluster.Alarms() {
		resp.Errors = append(resp.Errors, a.String())
	}
	return resp, nil
}

// Alarm lists, raises or clears alarms. It returns the alarms that matched or changed.
func (s *maintenanceService) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	if err := ctx.Err(); err != nil {
		return nil, apierr.Status(err)
	}
	needs := keyspace.NeedRootToChange
	if r.GetAction() == pb.AlarmRequest_GET {
		needs = keyspace.NeedUser
	}
	if err := s.gate.Require(ctx, needs); err != nil {
		return nil, err
	}
	var alarms []*pb.AlarmMember
	var err error
	switch r.GetAction() {
	case pb.AlarmRequest_GET:
		for _, a := range s.cluster.Alarms() {
			if r.GetAlarm() == pb.AlarmType_NONE || r.GetAlarm() == a.GetAlarm() {
				alarms = append(alarms, a)
			}
		}
	case pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE:
		if r.GetAlarm() != pb.AlarmType_NONE {
			alarms, err = s.keyspace.SetAlarm(ctx, r.GetMemberID(), r.GetAlarm(), r.GetAction() == pb.AlarmRequest_ACTIVATE)
		}
	default:
		err = apierr.ErrUnknownMethod
	}
	if err != nil {
		return nil, apierr.Status(err)
	}
	return &pb.AlarmResponse{Header: s.headers.Current(), Alarms: alarms}, nil
}

// Hash hashes the whole state of this node.
func (s *maintenanceService) Hash(ctx context.Context, _ *pb.HashRequest) (*pb.HashResponse, error) {
	if err := s.gate.Require(ctx, keyspace.NeedRoot); err != nil {
		return nil, err
	}
	slot, err := s.hashes.Acquire(ctx, 1)
	if err != nil {
		return nil, apierr.Status(err)
	}
	defer slot.Release()
	hash, err := s.router.Hash(ctx)
	if err != nil {
		return nil, apierr.Status(err)
	}
	return &pb.HashResponse{Header: s.headers.Current(), Hash: hash}, nil
}

// HashKV hashes the keyspace's history up to a revision.
func (s *maintenanceService) HashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	if err := s.gate.Require(ctx, keyspace.NeedRoot); err != nil {
		return nil, err
	}
	slot, err := s.hashes.Acquire(ctx, 1)
	if err != nil {
		return nil, apierr.Status(err)
	}
	defer slot.Release()
	resp, err := s.router.HashKV(ctx, r.GetRevision())
	if err != nil {
		return nil, apierr.Status(err)
	}
	resp.Header = s.headers.Fill(resp.Header)
	return resp, nil
}

// Defragment reclaims the disk space of compacted versions. Its response has no header.
func (s *maintenanceService) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	if err := s.gate.Require(ctx, keyspace.NeedRoot); err != nil {
		return nil, err
	}
	s.metrics.defragmenting.Inc()
	defer s.metrics.defragmenting.Dec()
	defer since(s.metrics.defragment, time.Now())
	if err := s.router.Defragment(ctx); err != nil {
		return nil, apierr.Status(err)
	}
	return &pb.DefragmentResponse{}, nil
}

// MoveLeader transfers leadership to a member, unless that member already leads. Its response has no header.
func (s *maintenanceService) MoveLeader(ctx context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	if err := s.gate.Require(ctx, keyspace.NeedRoot); err != nil {
		return nil, err
	}
	leader := s.cluster.Leader()
	if leader != s.cluster.MemberID() {
		return nil, apierr.ErrNotLeader
	}
	members, err := s.cluster.Members(ctx, false)
	if err != nil {
		return nil, apierr.Status(err)
	}
	target := memberOf(members, r.GetTargetID())
	switch {
	case target == nil || target.GetIsLearner():
		return nil, apierr.ErrBadLeaderTransferee
	case target.GetID() == leader:
		return &pb.MoveLeaderResponse{}, nil
	}
	if err := s.node.MoveLeader(ctx, target.GetID()); err != nil {
		if errors.Is(err, ErrNotMoved) {
			err = errTransferTimeout
		} else if errors.Is(err, ErrCannotLead) {
			err = apierr.ErrBadLeaderTransferee
		}
		return nil, apierr.Status(err)
	}
	return &pb.MoveLeaderResponse{}, nil
}

// Downgrade validates the target version as etcd does, but never starts a downgrade. Cancelling always succeeds.
func (s *maintenanceService) Downgrade(ctx context.Context, r *pb.DowngradeRequest) (*pb.DowngradeResponse, error) {
	if err := s.gate.Require(ctx, keyspace.NeedRoot); err != nil {
		return nil, err
	}
	switch r.GetAction() {
	case pb.DowngradeRequest_VALIDATE, pb.DowngradeRequest_ENABLE:
		major, minor, ok := parseVersion(r.GetVersion())
		switch {
		case !ok:
			return nil, apierr.ErrDowngradeVersionFormat
		case major != clusterMajor || minor != clusterMinor-1:
			return nil, apierr.ErrDowngradeVersionTarget
		default:
			return nil, errNoDowngrade
		}
	case pb.DowngradeRequest_CANCEL:
		return &pb.DowngradeResponse{Header: s.headers.Current(), Version: clusterVersionShort}, nil
	default:
		return nil, apierr.ErrUnknownMethod
	}
}

// parseVersion reads major and minor of a version like "3.6", "3.6.1" or
// "3.6.1-rc.0+build".
func parseVersion(v string) (major, minor int64, ok bool) {
	core, build, _ := strings.Cut(v, "+")
	core, pre, _ := strings.Cut(core, "-")
	parts := strings.Split(core, ".")
	if len(parts) == 2 && core == v {
		parts = append(parts, "0")
	}
	if len(parts) != 3 || !isVersionSuffix(pre) || !isVersionSuffix(build) {
		return 0, 0, false
	}
	var numbers [3]int64
	for i, p := range parts {
		n, err := strconv.ParseInt(p, 10, 64)
		if err != nil {
			return 0, 0, false
		}
		numbers[i] = n
	}
	return numbers[0], numbers[1], true
}

// isVersionSuffix reports whether s is empty or consists of dot-separated semver identifiers.
func isVersionSuffix(s string) bool {
	if s == "" {
		return true
	}
	for id := range strings.SplitSeq(s, ".") {
		rest := strings.Trim(id, "-0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ")
		if id == "" || rest != "" {
			return false
		}
	}
	return true
}
