package restore

import (
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// WriteUnexpired writes a backup without the leases that expire within a downtime, and without their keys. save
// writes the whole backup, of size bytes.
func WriteUnexpired(w io.Writer, save func(io.Writer) error, size int64, downtime time.Duration) error {
	alive := map[int64]bool{0: true}
	return filter(w, save, size, func(l *pb.LeaseGrantRequest) bool {
		if l.TTL > int64(downtime/time.Second) {
			alive[l.ID] = true
		}
		return alive[l.ID]
	}, func(kv *mvccpb.KeyValue) bool { return alive[kv.Lease] })
}
