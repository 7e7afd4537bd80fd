//go:build integration

package node

import (
	"bytes"
	"io"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/node/config"
)

// session returns a session at the machine's node. It resumes a lease, unless that is 0.
func (m *machine) session(t *testing.T, lease clientv3.LeaseID) *concurrency.Session {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{m.node.Addrs()[0].String()}})
	check(t, err)
	t.Cleanup(func() { client.Close() })
	session, err := concurrency.NewSession(client, concurrency.WithTTL(600), concurrency.WithLease(lease))
	check(t, err)
	return session
}

func TestRecipesAdoptNoRestoredEntry(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.start(c.machines...)
	m, ctx := c.machines[0], t.Context()
	old := m.session(t, 0)
	check(t, concurrency.NewMutex(old, "lock").Lock(ctx))
	check(t, concurrency.NewElection(old, "election").Campaign(ctx, "v"))
	var file bytes.Buffer
	check(t, backup.Seal(&file, func(w io.Writer) error { return m.node.router.WriteCurrentSnapshot(ctx, w) }))
	check(t, old.Client().Close())

	for _, how := range []datadir.Restore{{Bump: 1000, MarkCompacted: true}, {FromEtcd: true}} {
		c.lose(m)
		cfg, err := config.Parse(m.flags, nil)
		check(t, err)
		check(t, Restore(cfg, m.state, copyOf(file.Bytes()), how))
		c.start(m)

		session := m.session(t, old.Lease())
		mutex := concurrency.NewMutex(session, "lock")
		want := codes.FailedPrecondition
		if how.FromEtcd {
			want = codes.OK // etcd has issued no later token
		}
		for name, err := range map[string]error{
			"Lock":     mutex.Lock(ctx),
			"TryLock":  mutex.TryLock(ctx),
			"Campaign": concurrency.NewElection(session, "election").Campaign(ctx, "v"),
		} {
			if status.Code(err) != want {
				t.Errorf("%s after %+v: got %v, want %v", name, how, err, want)
			}
		}

		// The entry stays, because its holder may still be working. A new entry can be adopted.
		deleted, err := session.Client().Delete(ctx, mutex.Key())
		if err != nil || deleted.Deleted != 1 {
			t.Fatalf("deleting the restored entry: %v, %v", deleted, err)
		}
		check(t, mutex.Lock(ctx))
		check(t, mutex.Lock(ctx))
		check(t, session.Client().Close())
	}
}
