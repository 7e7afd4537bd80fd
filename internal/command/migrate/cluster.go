package migrate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// freezer is the member ID of the alarm: "migrate" in ASCII. Latchkey would refuse reads if the alarm named a real member, or 0.
const freezer = 0x6d696772617465

var (
	errChanged = errors.New("the old cluster's keys, users or roles changed after the snapshot")
	errThawed  = errors.New("the cluster at the endpoints is no longer frozen")
	errCorrupt = errors.New("a member has raised the CORRUPT alarm; replace it and disarm the alarm first")
)

type member struct {
	// address is the host and port.
	address string
	conn    *grpc.ClientConn
}

// connect checks that the endpoints and the members correspond one to one.
func (m *migration) connect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	list, err := m.Client.MemberList(ctx)
	if err != nil {
		return err
	}
	missing := list.Members
	for _, endpoint := range m.Client.Endpoints() {
		address := strings.TrimSuffix(strings.TrimPrefix(strings.TrimPrefix(endpoint, "http://"), "https://"), "/")
		if _, _, err := net.SplitHostPort(address); err != nil || strings.Contains(address, "/") {
			return fmt.Errorf("endpoint %s is not a TCP address with a port", endpoint)
		}
		conn, err := m.Client.Dial(endpoint)
		if err != nil {
			return explainSilence(endpoint, err)
		}
		m.members = append(m.members, member{address, conn})
		s, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		if err != nil {
			return explainSilence(endpoint, err)
		}
		i := slices.IndexFunc(missing, func(m *pb.Member) bool { return m.ID == s.Header.MemberId })
		if i < 0 || s.Header.ClusterId != list.Header.ClusterId {
			return fmt.Errorf("endpoint %s repeats a member or belongs to another cluster; list each old member once", endpoint)
		}
		if s.IsLearner {
			return fmt.Errorf("endpoint %s is a learner; promote or remove it first", endpoint)
		}
		missing = slices.Delete(missing, i, i+1)
	}
	if len(missing) > 0 {
		return fmt.Errorf("--endpoints lacks member %x (%s); add it, or remove the member if it is dead", missing[0].ID, missing[0].Name)
	}
	return nil
}

// explainSilence blames one member for a transient error, because the cluster has already responded.
func explainSilence(endpoint string, err error) error {
	if !hedge.Transient(err) {
		return err
	}
	return fmt.Errorf("endpoint %s does not respond (%s), and a migration needs every member; start it, or remove it from the cluster and from --endpoints",
		endpoint, status.Convert(err).Message())
}

func (m *migration) disconnect() {
	for _, member := range m.members {
		_ = member.conn.Close() // no call is in flight
	}
}

// Refuses reports whether an address refuses connections. A timeout may be a partition, so it does not count.
func Refuses(ctx context.Context, address string) bool {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err == nil {
		_ = conn.Close() // it was not used
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// stopped reports whether every member has stopped.
func (m *migration) stopped(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	return !slices.ContainsFunc(m.members, func(member member) bool { return !m.Stopped(ctx, member.address) })
}

func (m *migration) alarm(ctx context.Context, conn *grpc.ClientConn, action pb.AlarmRequest_AlarmAction) ([]*pb.AlarmMember, error) {
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	resp, err := pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{Action: action, MemberID: freezer, Alarm: pb.AlarmType_CORRUPT})
	return resp.GetAlarms(), err
}

func (m *migration) frozen(ctx context.Context, conn *grpc.ClientConn) (bool, error) {
	alarms, err := m.alarm(ctx, conn, pb.AlarmRequest_GET)
	if slices.ContainsFunc(alarms, func(a *pb.AlarmMember) bool { return a.MemberID != freezer }) {
		return false, errCorrupt
	}
	return len(alarms) > 0, err
}

// freeze returns when every member refuses new writes.
func (m *migration) freeze(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	_, err := m.alarm(ctx, m.members[0].conn, pb.AlarmRequest_ACTIVATE)
	for i := 0; err == nil && i < len(m.members); {
		var frozen bool
		if frozen, err = m.frozen(ctx, m.members[i].conn); frozen {
			i++
		} else {
			timing.Sleep(ctx, interval/10)
		}
	}
	return err
}

func (m *migration) thaw(ctx context.Context) error {
	_, err := m.alarm(ctx, m.Client.ActiveConnection(), pb.AlarmRequest_DEACTIVATE)
	return err
}

// state identifies the contents of a cluster.
type state struct {
	revision, keys int64
	authRevision   uint64
}

// allKeys is both the key and the range end of the whole key space.
var allKeys = []byte{0}

// read returns the linearizable state, which the member at conn then holds.
func (m *migration) read(ctx context.Context, conn *grpc.ClientConn) (state, error) {
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	auth, err := pb.NewAuthClient(conn).AuthStatus(ctx, &pb.AuthStatusRequest{})
	if err != nil && status.Code(err) != codes.Unimplemented { // etcd has the call since 3.5
		return state{}, err
	}
	if err != nil && !m.warned {
		m.warned = true
		m.Say("warning: etcd 3.4 does not report auth changes; do not change users or roles, or enable or disable auth, until the new cluster runs")
	}
	all, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: allKeys, RangeEnd: allKeys, CountOnly: true})
	return state{revision: all.GetHeader().GetRevision(), keys: all.GetCount(), authRevision: auth.GetAuthRevision()}, err
}

// verify checks that the cluster is still frozen in the saved state.
func (m *migration) verify(ctx context.Context) (err error) {
	began := time.Now()
	defer func() {
		if err == nil {
			m.verified = began
		}
	}()
	conn := m.Client.ActiveConnection()
	if frozen, err := m.frozen(ctx, conn); err != nil {
		return err
	} else if !frozen {
		return errThawed
	}
	now, err := m.read(ctx, conn)
	if err != nil || now == m.saved {
		return err
	}
	if now.keys != m.saved.keys || now.authRevision != m.saved.authRevision {
		return errChanged
	}
	// Latchkey's revision also rises without a write.
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	newer, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: allKeys, RangeEnd: allKeys, MinModRevision: m.saved.revision + 1, KeysOnly: true, Limit: 1})
	if err != nil {
		return err
	}
	if len(newer.Kvs) > 0 {
		return errChanged
	}
	m.saved = now
	return nil
}

// denied reports whether a change of the users has locked the command out.
func denied(err error) bool {
	err = rpctypes.Error(err)
	return errors.Is(err, rpctypes.ErrPermissionDenied) || errors.Is(err, rpctypes.ErrAuthFailed) || errors.Is(err, rpctypes.ErrUserEmpty)
}
