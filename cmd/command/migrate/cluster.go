package migrate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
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
	version string
	// closed is set while the member's port was last seen closed, and not open again.
	closed bool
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
		m.members = append(m.members, member{address: address, conn: conn})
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
		m.members[len(m.members)-1].version = s.Version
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

// responds reports whether a member responds to a request that needs no quorum.
func (m member) responds(ctx context.Context, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := pb.NewMaintenanceClient(m.conn).Status(ctx, &pb.StatusRequest{})
	return err == nil
}

// patiently runs work whose duration grows with the data. It gives up only if the member stops responding.
func (m *migration) patiently(ctx context.Context, at member, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	heard := time.Now()
	stop := repeat(ctx, m.Timeout/5, func(ctx context.Context) {
		if at.responds(ctx, m.Timeout) {
			heard = time.Now()
		} else if time.Since(heard) > m.Timeout {
			cancel(fmt.Errorf("member %s has not responded for %v; check it and the network", at.address, m.Timeout))
		}
	})
	defer stop()
	err := work(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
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
