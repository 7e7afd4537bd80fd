//go:build integration && deploy

package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/fence"
)

const (
	writePrefix = "writes/"
	// loadTTL outlasts every interruption that the tests allow, so no session may expire.
	loadTTL = 30 * time.Second
)

// load contends for one lock and writes under it. It fails the test on a second holder, a fencing
// token that does not rise, an expired session, or a response from a second cluster.
type load struct {
	*podRunner

	// stop ends the load. The record of its writes and tokens remains for the next start.
	stop func()

	mu      sync.Mutex
	held    bool
	token   fence.Token
	cluster uint64
	// written has the keys of the acknowledged writes.
	written []string
}

// start runs three contenders that use every pod, and a reader for each single pod, whether ready or not.
func (l *load) start() {
	ctx, cancel := context.WithCancel(l.t.Context())
	var running sync.WaitGroup
	l.cluster, l.stop = 0, func() { cancel(); running.Wait() }
	l.t.Cleanup(l.stop)
	repeat := func(etcd *clientv3.Client, pause time.Duration, step func(), finish func()) {
		running.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(pause) {
				step()
			}
			finish()
			etcd.Close()
		})
	}
	var endpoints []string
	for i := range maxPods {
		endpoints = append(endpoints, l.endpoint(i))
		etcd := harness.Dial(l.t, l.endpoint(i))
		repeat(etcd, 100*time.Millisecond, func() { l.read(ctx, etcd) }, func() {})
	}
	// A restored backup may hold the previous lock until its lease expires.
	name := fmt.Sprint("ledger-", l.token)
	for range 3 {
		etcd := harness.Dial(l.t, endpoints...)
		locks := client.New(etcd)
		session, err := locks.Open(ctx, loadTTL)
		must(l.t, err)
		repeat(etcd, 50*time.Millisecond, func() {
			if err := l.contend(ctx, etcd, session, name); err != nil && ctx.Err() == nil {
				l.t.Errorf("a client of the lock failed: %v", err)
				cancel()
			}
		}, func() { locks.Close(ctx) })
	}
}

func (l *load) contend(ctx context.Context, etcd *clientv3.Client, session *client.Session, name string) error {
	grant, err := session.Acquire(ctx, name)
	if err != nil {
		return err
	}
	l.mu.Lock()
	if l.held || grant.Token() <= l.token {
		l.t.Errorf("token %d was granted after token %d (still held: %v)", grant.Token(), l.token, l.held)
	}
	l.held, l.token = true, grant.Token()
	l.mu.Unlock()

	key := fmt.Sprint(writePrefix, grant.Token())
	attempt, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, err = etcd.Put(attempt, key, "")
	time.Sleep(30 * time.Millisecond) // the lock is held most of the time

	l.mu.Lock()
	if l.held = false; err == nil {
		l.written = append(l.written, key)
	}
	l.mu.Unlock()
	return errors.Join(grant.Lost(), grant.Release(ctx))
}

// read checks that a pod either fails or has the cluster's ID and its latest write.
func (l *load) read(ctx context.Context, etcd *clientv3.Client) {
	written := l.writes()
	if len(written) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	key := written[len(written)-1]
	resp, err := etcd.Get(ctx, key)
	if err != nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cluster == 0 {
		l.cluster = resp.Header.ClusterId
	}
	if resp.Header.ClusterId != l.cluster || resp.Count != 1 {
		l.t.Errorf("%s is in cluster %x and has %d of %s; want cluster %x and 1", etcd.Endpoints(), resp.Header.ClusterId, resp.Count, key, l.cluster)
	}
}

func (l *load) writes() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clip(l.written)
}

// check waits for more writes. It then requires that exactly the first pods are members, and that each has every write.
func (l *load) check(t *testing.T, pods int) {
	t.Helper()
	before := len(l.writes())
	eventually(t, func(context.Context) error {
		if len(l.writes()) < before+5 && !t.Failed() {
			return errors.New("the load makes no progress")
		}
		return nil
	})
	written := l.writes()
	for i := range pods {
		etcd := harness.Dial(t, l.endpoint(i))
		stored := make(map[string]bool)
		eventually(t, func(ctx context.Context) error {
			list, err := etcd.MemberList(ctx)
			if err != nil {
				return err
			}
			if len(list.Members) != pods {
				return fmt.Errorf("%s has the members %v, want %d", podName(i), list.Members, pods)
			}
			resp, err := etcd.Get(ctx, writePrefix, clientv3.WithPrefix())
			if err != nil {
				return err
			}
			for _, kv := range resp.Kvs {
				stored[string(kv.Key)] = true
			}
			return nil
		})
		etcd.Close()
		if lost := slices.IndexFunc(written, func(key string) bool { return !stored[key] }); lost >= 0 {
			t.Errorf("%s lacks the acknowledged write %s", podName(i), written[lost])
		}
	}
	if t.Failed() {
		t.FailNow()
	}
	t.Logf("%s: %d pods have all %d writes", time.Now().Format(time.TimeOnly), pods, len(written))
}
