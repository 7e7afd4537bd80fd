package backup

import (
	"io"
	"sync"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/quota"
)

// Filter copies the Contents of a backup into one that is marked as partial. keepLease and keep select the leases and
// the keys. keep may change a key.
func Filter(w io.Writer, r io.Reader, size int64, keepLease func(*pb.LeaseGrantRequest) bool, keep func(*mvccpb.KeyValue) bool) error {
	return Seal(w, func(w io.Writer) error {
		var (
			rev    int64
			quotas []quota.Quota
		)
		// The header depends on the quotas, which precede all other records.
		out := sync.OnceValue(func() *Writer {
			b := NewWriter(w, rev, quotas...)
			b.record(letterPartial, nil)
			return b
		})
		write := func(letter byte, m proto.Message) error {
			out().message(letter, m)
			return out().Err()
		}
		_, err := Read(r, size, Contents{
			Revision: func(r int64) error {
				rev = r
				return nil
			},
			Quota: func(q quota.Quota) { quotas = append(quotas, q) },
			Lease: func(m *pb.LeaseGrantRequest) error {
				if !keepLease(m) {
					return nil
				}
				return write(letterLease, m)
			},
			Auth: func(m *pb.AuthStatusResponse) error { return write(letterAuth, m) },
			Role: func(m *authpb.Role) error { return write(letterRole, m) },
			User: func(m *authpb.User) error { return write(letterUser, m) },
			Key: func(kv *mvccpb.KeyValue) error {
				if !keep(kv) {
					return nil
				}
				return write(letterKey, kv)
			},
		})
		if err != nil {
			return err
		}
		return out().Close()
	})
}
