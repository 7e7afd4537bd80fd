package migrate

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// state identifies the contents of a cluster.
type state struct {
	revision int64
	auth     authState
}

// authState identifies the users and roles. Enabling auth does not raise etcd's auth revision.
type authState struct {
	enabled  bool
	revision uint64
}

// allKeys is both the key and the range end of the whole key space.
var allKeys = []byte{0}

// read returns the linearizable state. Its cost does not grow with the data.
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
	first, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: allKeys, CountOnly: true})
	return state{revision: first.GetHeader().GetRevision(), auth: authState{auth.GetEnabled(), auth.GetAuthRevision()}}, err
}

// verify checks that the cluster is still frozen in the saved state.
func (m *migration) verify(ctx context.Context) error {
	began, conn := time.Now(), m.Client.ActiveConnection()
	if frozen, err := m.frozen(ctx, conn); err != nil {
		return err
	} else if !frozen {
		return errThawed
	}
	now, err := m.read(ctx, conn)
	switch {
	case err != nil:
		return err
	case now.auth != m.saved.auth, now.revision > m.saved.revision && !m.ToEtcd:
		return errChanged
	case now.revision > m.saved.revision: // Latchkey's revision also rises without a write
		if err := m.compareKeys(ctx); err != nil {
			return err
		}
	}
	m.verified = began
	return nil
}

// compareKeys checks that no key was written or deleted after the saved revision, and then advances that revision.
func (m *migration) compareKeys(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.Timeout+time.Duration(m.keys)*scanTimePerKey)
	defer cancel()
	newer, err := pb.NewKVClient(m.Client.ActiveConnection()).Range(ctx, &pb.RangeRequest{
		Key: allKeys, RangeEnd: allKeys, MinModRevision: m.saved.revision + 1, KeysOnly: true, Limit: 1,
	})
	if err != nil {
		return err
	}
	if len(newer.Kvs) > 0 || newer.Count != m.keys { // the count ignores the filter
		return errChanged
	}
	m.saved.revision = newer.Header.Revision
	return nil
}

// scanTimePerKey extends the timeout of a request that reads all keys.
const scanTimePerKey = 50 * time.Microsecond

// denied reports whether a change of the users has locked the command out.
func denied(err error) bool {
	err = rpctypes.Error(err)
	return errors.Is(err, rpctypes.ErrPermissionDenied) || errors.Is(err, rpctypes.ErrAuthFailed) || errors.Is(err, rpctypes.ErrUserEmpty)
}
