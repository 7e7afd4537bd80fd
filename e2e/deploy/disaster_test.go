//go:build integration && deploy

package deploy

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/e2e/harness/seaweedfs"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// disasterTTL is also the grace period. It is longer than a restore without one.
const disasterTTL = 15 * time.Second

// ledger checks the grants of one lock, whose clients outlive a cluster.
type ledger struct {
	t *testing.T

	mu     sync.Mutex
	holder *client.Grant
	token  fence.Token
	// grants and sessions are counts.
	grants, sessions int
}

// contend takes the lock repeatedly until the session fails.
func (l *ledger) contend(ctx context.Context, locks *client.Client) {
	session, err := locks.Open(ctx, disasterTTL)
	if err != nil {
		return
	}
	defer session.Close(ctx)
	l.mu.Lock()
	l.sessions++
	l.mu.Unlock()
	for {
		grant, err := session.Acquire(ctx, "ledger")
		if err != nil {
			return
		}
		l.mu.Lock()
		if grant.Token() <= l.token || l.holder != nil && l.holder.Lost() == nil {
			l.t.Errorf("token %d was granted after token %d (not released: %t)", grant.Token(), l.token, l.holder != nil)
		}
		l.holder, l.token, l.grants = grant, grant.Token(), l.grants+1
		l.mu.Unlock()
		time.Sleep(30 * time.Millisecond)
		l.mu.Lock()
		l.holder = nil
		l.mu.Unlock()
		if grant.Release(ctx) != nil {
			return
		}
	}
}

func (l *ledger) counts() (grants, sessions int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.grants, l.sessions
}

func (l *ledger) awaitGrants() {
	l.t.Helper()
	before, _ := l.counts()
	eventually(l.t, func(context.Context) error {
		if grants, _ := l.counts(); grants < before+10 {
			return errors.New("the load makes no progress")
		}
		return nil
	})
}

// awaitS3Backup returns just after a backup has completed that began after the call.
func awaitS3Backup(t *testing.T, url string) {
	t.Helper()
	at, err := backup.ParseLocation(url)
	must(t, err)
	bucket, err := store.Open(at, []string{"AWS_ACCESS_KEY_ID=" + seaweedfs.Key, "AWS_SECRET_ACCESS_KEY=" + seaweedfs.Secret})
	must(t, err)
	now := time.Now().Unix()
	eventually(t, func(ctx context.Context) error {
		if ids, err := store.Complete(ctx, bucket); len(ids) == 0 || ids[len(ids)-1].Started <= now {
			return errors.Join(errors.New("no new backup"), err)
		}
		return nil
	})
}

// With TLS, authentication and S3, a release under lock load returns by itself from a damaged pod and from the loss of all volumes.
func TestDisasters(t *testing.T) {
	t.Parallel()
	url := "s3://backups/locks?endpoint=" + seaweedfs.Serve(t)
	r := newRelease(t, fmt.Sprintf("tls.secret=certificates,extraArgs={--initial-splits=m,--replication-factor=3},"+
		"backup.url=%s,backup.secret=s3,backup.interval=3s,backup.autoRestore=true,backup.restoreGrace=%v", url, disasterTTL))
	encode := func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }
	r.objects["Secret/s3"] = object{Data: map[string]string{"AWS_ACCESS_KEY_ID": encode(seaweedfs.Key), "AWS_SECRET_ACCESS_KEY": encode(seaweedfs.Secret)}}
	_, _, secure := r.certify()
	secure.Certificates, secure.GetClientCertificate = nil, nil
	dial := func(user, password string) *clientv3.Client {
		etcd, err := clientv3.New(clientv3.Config{
			Endpoints: []string{r.endpoint(0), r.endpoint(1), r.endpoint(2)}, TLS: secure, Username: user, Password: password,
			DialOptions: []grpc.DialOption{grpc.WithConnectParams(harness.FastReconnect)},
		})
		must(t, err)
		t.Cleanup(func() { etcd.Close() })
		return etcd
	}
	r.startAll()
	anonymous := dial("", "")
	enableAuth(t, anonymous)

	ctx, cancel := context.WithTimeout(t.Context(), 10*harness.LongWait)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	connect := func() *client.Client {
		locks := client.New(dial("root", rootPassword))
		t.Cleanup(func() { locks.Close(ctx) })
		return locks
	}
	l := &ledger{t: t}
	for range 3 {
		locks := connect()
		running.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
				l.contend(ctx, locks)
			}
		})
	}
	l.awaitGrants()

	r.damageLog(1)
	r.startAll()
	l.awaitGrants()
	if _, sessions := l.counts(); sessions != 3 {
		t.Errorf("the three clients have needed %d sessions", sessions)
	}

	hold := func(locks *client.Client) *client.Grant {
		session, err := locks.Open(ctx, disasterTTL)
		must(t, err)
		grant, err := session.Acquire(ctx, "not in the backup")
		return harness.Must(t, grant, err)
	}
	first, second := connect(), connect()
	awaitS3Backup(t, url)
	granted, old := time.Now(), hold(first)
	for i := range 3 {
		r.loseVolume(i)
	}
	r.startAll()
	// A partitioned holder would not learn of the loss before its TTL.
	if next := hold(second); time.Since(granted) < disasterTTL || old.Lost() == nil || next.Token() <= old.Token() {
		t.Errorf("token %d was granted %v after token %d (lost: %v)", next.Token(), time.Since(granted), old.Token(), old.Lost())
	}
	l.awaitGrants()
	if _, err := anonymous.Get(ctx, "k"); !errors.Is(err, rpctypes.ErrUserEmpty) {
		t.Errorf("a read without credentials: %v", err)
	}
}
