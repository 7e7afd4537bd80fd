package login

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// probes is the number of simultaneous probes. A round-robin balancer or proxy sends one to each of up to five nodes.
const probes = 5

// flight is a login that has been sent.
type flight struct {
	conn *grpc.ClientConn
	sent time.Time
	// done is closed when the login has ended.
	done chan struct{}
}

// Anonymous is the option of a call that is sent without a token, and causes no login.
type Anonymous struct{ grpc.EmptyCallOption }

// stuck reports whether repeating the login on conn may help, which it does if some nodes respond and others do not.
// If all respond, the login is waiting for its password hash. While none does, stuck waits for the login to end.
func (f *flight) stuck(ctx context.Context, conn *grpc.ClientConn) bool {
	if time.Since(f.sent) > timeout/2 { // the probes can miss the login's node
		return true
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	began := time.Now()
	here, elsewhere := make(chan bool, probes), make(chan bool, 1)
	for range probes {
		go func() { here <- probe(ctx, f.conn) }()
	}
	if conn != f.conn {
		go func() { elsewhere <- probe(ctx, conn) }()
	}
	var overdue <-chan time.Time
	for missing := probes; missing > 0; {
		var responded bool
		select {
		case responded = <-here:
			if responded {
				missing--
			}
		case responded = <-elsewhere:
		case <-overdue:
			return true
		case <-f.done:
			return false
		}
		if responded && overdue == nil {
			overdue = time.After(max(time.Since(began), hedge.Delay))
		}
	}
	return false
}

// probe reports whether a node responds to a request that, like a login, needs a quorum.
func probe(ctx context.Context, conn *grpc.ClientConn) bool {
	_, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true}, grpc.WaitForReady(true), Anonymous{})
	return err == nil || hedge.Overloaded(err)
}
