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
	"github.com/latchkey-db/latchkey/internal/contract"
)

// The versions that the server reports are those of the etcd API that it implements.
const (
	// ServerVersion is the etcd release whose behavior the server matches. Clients use it to detect features.
	ServerVersion = "3.7.3"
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

	node    contract.Maintenance
	cluster contract.Cluster
	headers headers
	gate    *gate
	metrics *maintenanceMetrics
	hashes  *budget.Budget
	// quota is the storage quota in bytes that Status reports, negative for none.
	quota int64
	times requestTimes
}

var _ pb.MaintenanceServer = (*maintenanceService)(nil)

// Status returns this node's version, sizes, Raft state and alarms.
func (s *maintenanceService) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	if err := ctx.Err(); err != nil {
		return nil, apierr.Status(err)
	}
	if err := s.gate.require(ctx, needUser); err != nil {
		return nil, err
	}
	node := s.node.Status()
	size := max(s.node.DBSize(), 1) // etcd's file is never empty, and etcdctl divides by its size
	resp := &pb.StatusResponse{
		Header:           s.headers.current(),
		Version:          ServerVersion,
		DbSize:           size,
		DbSizeInUse:      size, // a logical size has no free pages, so defrag cannot lower it
		DbSizeQuota:      s.quota,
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
	needs := needRootToChange
	if r.GetAction() == pb.AlarmRequest_GET {
		needs = needUser
	}
	if err := s.gate.require(ctx, needs); err != nil {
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
	case pb.AlarmRequest_ACTIVATE:
		if r.GetAlarm() != pb.AlarmType_NONE {
			began := time.Now()
			alarms, err = s.cluster.RaiseAlarm(ctx, r.GetMemberID(), r.GetAlarm())
			s.times.since(began, "Alarm", err)
		}
	case pb.AlarmRequest_DEACTIVATE:
		if r.GetAlarm() != pb.AlarmType_NONE {
			began := time.Now()
			alarms, err = s.cluster.ClearAlarm(ctx, r.GetMemberID(), r.GetAlarm())
			s.times.since(began, "Alarm", err)
		}
	default:
		err = apierr.ErrUnknownMethod
	}
	if err != nil {
		return nil, apierr.Status(err)
	}
	return &pb.AlarmResponse{Header: s.headers.current(), Alarms: alarms}, nil
}

// Hash hashes the whole state of this node.
func (s *maintenanceService) Hash(ctx context.Context, _ *pb.HashRequest) (*pb.HashResponse, error) {
	if err := s.gate.require(ctx, needRoot); err != nil {
		return nil, err
	}
	slot, err := s.hashes.Acquire(ctx, 1)
	if err != nil {
		return nil, apierr.Status(err)
	}
	defer slot.Release()
	hash, err := s.node.Hash(ctx)
	if err != nil {
		return nil, apierr.Status(err)
	}
	return &pb.HashResponse{Header: s.headers.current(), Hash: hash}, nil
}

// HashKV hashes the keyspace's history up to a revision.
func (s *maintenanceService) HashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	if err := s.gate.require(ctx, needRoot); err != nil {
		return nil, err
	}
	slot, err := s.hashes.Acquire(ctx, 1)
	if err != nil {
		return nil, apierr.Status(err)
	}
	defer slot.Release()
	resp, err := s.node.HashKV(ctx, r.GetRevision())
	if err != nil {
		return nil, apierr.Status(err)
	}
	resp.Header = s.headers.fill(resp.Header)
	return resp, nil
}

// Defragment reclaims the disk space of compacted versions. Its response has no header.
func (s *maintenanceService) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	if err := s.gate.require(ctx, needRoot); err != nil {
		return nil, err
	}
	s.metrics.defragmenting.Inc()
	defer s.metrics.defragmenting.Dec()
	defer since(s.metrics.defragment, time.Now())
	if err := s.node.Defragment(ctx); err != nil {
		return nil, apierr.Status(err)
	}
	return &pb.DefragmentResponse{}, nil
}

// MoveLeader transfers leadership to a member, unless that member already leads. Its response has no header.
func (s *maintenanceService) MoveLeader(ctx context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	if err := s.gate.require(ctx, needRoot); err != nil {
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
	if err := s.gate.require(ctx, needRoot); err != nil {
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
		return &pb.DowngradeResponse{Header: s.headers.current(), Version: clusterVersionShort}, nil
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
