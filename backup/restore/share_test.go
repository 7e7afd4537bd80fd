package restore

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/internal/raft"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func loaded(t *testing.T, file *bytes.Buffer, o Options) map[string]string {
	t.Helper()
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	must(t, err)
	defer db.Close()
	must(t, Load(db, bytes.NewReader(file.Bytes()), int64(file.Len()), o))
	it, err := db.NewIter(nil)
	must(t, err)
	defer it.Close()
	state := make(map[string]string)
	for it.First(); it.Valid(); it.Next() {
		state[string(it.Key())] = string(it.Value())
	}
	return state
}

// Whichever shards a node holds, their state equals that from the whole backup, and nothing of the others is stored.
func TestShareLoadsTheSameReplicas(t *testing.T) {
	save := func(w io.Writer) error {
		return backup.Save(w, 9, func(b *backup.Writer) error {
			for id := range int64(20) {
				b.Lease(&pb.LeaseGrantRequest{ID: id + 1, TTL: 60})
			}
			b.Users(&pb.AuthStatusResponse{Enabled: true}, []*authpb.Role{{Name: []byte("r")}}, []*authpb.User{{Name: []byte("u")}})
			for i := range int64(30) {
				b.Key(&mvccpb.KeyValue{Key: fmt.Appendf(nil, "%02d", i), Value: make([]byte, 1000), ModRevision: 2, Lease: i % 17})
			}
			return nil
		}, quota.Quota{Prefix: []byte("0"), Keys: 1})
	}
	var whole bytes.Buffer
	must(t, save(&whole))
	for _, omitted := range [][]uint64{{}, {2}, {3}, {4}, {2, 3}, {2, 4}, {3, 4}, {2, 3, 4}} {
		o := Options{ReplicaID: 1, Splits: [][]byte{[]byte("1"), []byte("2")}, Omitted: map[uint64]bool{}}
		want := loaded(t, &whole, o)
		for _, id := range omitted {
			o.Omitted[id] = true
			maps.DeleteFunc(want, func(key, _ string) bool { return strings.HasPrefix(key, string(raft.Prefix(id, 1))) })
		}
		var share bytes.Buffer
		_, err := WriteShare(&share, save, o)
		must(t, err)
		if got := loaded(t, &share, o); !maps.Equal(got, want) || share.Len() > 32000-10000*len(omitted) {
			t.Errorf("without shards %v: %d records from %d bytes, want %d", omitted, len(got), share.Len(), len(want))
		}
	}
}
