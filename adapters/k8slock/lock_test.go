package k8slock

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/test/testbed"
)

func TestMain(m *testing.M) { testbed.Run(m) }

// term is a call of OnStartedLeading.
type term struct {
	host   *testbed.Host
	lock   *Lock
	token  fence.Token
	ended  <-chan struct{}
	resign context.CancelFunc
}

// campaign runs client-go's elector on a host. All candidates have the same identity.
func campaign(t *testing.T, h *testbed.Host, lease time.Duration, terms chan<- term) {
	t.Helper()
	l, done := New(h.Client, "controller", "pod"), make(chan struct{})
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(func() { cancel(); <-done })
	go func() {
		defer close(done)
		leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: l, LeaseDuration: lease, RenewDeadline: lease * 2 / 3, RetryPeriod: lease / 20, ReleaseOnCancel: true,
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(ctx context.Context) { terms <- term{h, l, l.Token(), ctx.Done(), cancel} },
				OnStoppedLeading: func() {},
			},
		})
	}()
}

func TestElectionOnThreeHosts(t *testing.T) {
	t.Parallel()
	const lease = 12 * time.Second
	c, terms := testbed.Start(t), make(chan term, 3)
	for range 3 {
		campaign(t, c.Host(), lease, terms)
	}
	leader := testbed.Receive(t, terms)
	c.FreezeLeader()
	select {
	case <-leader.ended:
		t.Fatal("a failover has ended the term")
	case <-terms:
		t.Fatal("there are two leaders")
	case <-time.After(lease + time.Second):
	}
	for _, depose := range []func(){func() { leader.resign() }, func() { leader.host.Partition() }} {
		if now := leader.lock.Token(); now == 0 || now != leader.token {
			t.Fatalf("the token is %d, and was %d", now, leader.token)
		}
		depose()
		next := testbed.Receive(t, terms)
		select {
		case <-leader.ended:
		default:
			t.Error("the terms overlap")
		}
		if stale := leader.lock.Token(); stale != 0 || next.token <= leader.token {
			t.Fatalf("token %d follows %d, whose lock still has %d", next.token, leader.token, stale)
		}
		leader = next
	}
}

// A paused leader can find the election free again after another term. Its token is stale then.
func TestInterruptedTermEnds(t *testing.T) {
	t.Parallel()
	c, terms := testbed.Start(t), make(chan term, 1)
	campaign(t, c.Host(), 3*time.Second, terms)
	leader := testbed.Receive(t, terms)
	_, err := leader.host.Etcd().Put(t.Context(), "controller", `{"writer":"rival"}`)
	testbed.Check(t, err)
	testbed.Receive(t, leader.ended)
}

func record(holder string) resourcelock.LeaderElectionRecord {
	return resourcelock.LeaderElectionRecord{HolderIdentity: holder, LeaseDurationSeconds: 60}
}

func TestWrites(t *testing.T) {
	t.Parallel()
	h, ctx := testbed.Start(t).Host(), t.Context()
	a, b := New(h.Client, "controller", "a"), New(h.Client, "controller", "b")
	wantHolder := func(l *Lock, want string) {
		t.Helper()
		if r, _, err := l.Get(ctx); err != nil || r.HolderIdentity != want {
			t.Fatalf("got %+v, %v, want the holder %q", r, err, want)
		}
	}
	testbed.Check(t, a.Create(ctx, record("a")))
	if err := b.Create(ctx, record("b")); !apierrors.IsAlreadyExists(err) {
		t.Fatalf("a second Create returned %v", err)
	}
	wantHolder(b, "a")
	testbed.Check(t, b.Update(ctx, record("b")))
	if err := a.Update(ctx, record("a")); !apierrors.IsConflict(err) {
		t.Fatalf("a stale Update returned %v", err)
	}
	// client-go releases like this, by what it knew before the Get.
	wantHolder(a, "b")
	testbed.Check(t, a.Update(ctx, record("")))
	wantHolder(b, "b")

	_, err := h.Etcd().Delete(ctx, "controller")
	testbed.Check(t, err)
	wantHolder(a, "b")
	testbed.Check(t, a.Update(ctx, record("a")))

	_, err = h.Etcd().Put(ctx, "controller", `{"port":80}`)
	testbed.Check(t, err)
	if _, _, err := a.Get(ctx); err == nil || !strings.Contains(err.Error(), "other data") {
		t.Errorf("a foreign value returned %v", err)
	}
}

// With ReleaseOnCancel, client-go also releases after it has given up renewing, and stops the leader's work only afterwards.
func TestFailedRenewalPreventsTheRelease(t *testing.T) {
	t.Parallel()
	c, ctx := dial(t, startNodes(t, 1)[0].Client), t.Context()
	expired, stop := context.WithTimeout(ctx, 0)
	defer stop()
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	for name, tc := range map[string]struct {
		renewals []context.Context
		holder   string
	}{
		"failed":                  {[]context.Context{ctx, expired}, "a"},
		"recovered":               {[]context.Context{expired, ctx}, ""},
		"canceled by the program": {[]context.Context{ctx, canceled}, ""},
	} {
		l := New(c, name, "a")
		testbed.Check(t, l.Create(ctx, record("a")))
		l.RecordEvent("became leader")
		for _, renewal := range tc.renewals {
			if _, _, err := l.Get(renewal); err == nil {
				testbed.Check(t, l.Update(renewal, record("a")))
			}
		}
		testbed.Check(t, l.Update(ctx, record("")))
		if r, _, err := l.Get(ctx); err != nil || r.HolderIdentity != tc.holder || l.Token() != 0 {
			t.Errorf("%s: got %+v, %v and token %v, want the holder %q", name, r, err, l.Token(), tc.holder)
		}
	}
}

// Canceling the elector can interrupt a renewal that still applies. The release that follows has not seen that write.
func TestReleaseAfterAnUnseenWrite(t *testing.T) {
	t.Parallel()
	c, ctx := dial(t, startNodes(t, 1)[0].Client), t.Context()
	for writer, holder := range map[string]string{"leader": "", "rival": "a"} {
		locks := map[string]*Lock{"leader": New(c, writer, "a"), "rival": New(c, writer, "a")}
		l := locks["leader"]
		testbed.Check(t, l.Create(ctx, record("a")))
		seen := l.mod
		locks[writer].mod = seen
		testbed.Check(t, locks[writer].Update(ctx, record("a")))
		l.mod = seen
		if err := l.Update(ctx, record("")); apierrors.IsConflict(err) != (holder != "") {
			t.Errorf("after a write of the %s, the release returned %v", writer, err)
		}
		if r, _, err := locks[writer].Get(ctx); err != nil || r.HolderIdentity != holder {
			t.Errorf("after a write of the %s, got %+v, %v, want the holder %q", writer, r, err, holder)
		}
	}
}

// client-go 0.27 accepts an empty identity, whose record looks like a release. Every such candidate would lead.
func TestEmptyIdentityIsRejected(t *testing.T) {
	l := New(new(client.Client), "controller", "")
	for _, err := range []error{l.Create(t.Context(), record("")), l.Update(t.Context(), record(""))} {
		if !errors.Is(err, client.ErrOption) {
			t.Errorf("got %v, want ErrOption", err)
		}
	}
}

// Candidates of different releases share an election during a rollout, so the key and its format are fixed.
func TestRecordOfRelease11(t *testing.T) {
	t.Parallel()
	const format = `{"holderIdentity":%q,"leaseDurationSeconds":60,"acquireTime":null,"renewTime":null,"leaderTransitions":0,`
	c, ctx := dial(t, startNodes(t, 1)[0].Client), t.Context()
	_, err := c.Etcd().Put(ctx, "controller", fmt.Sprintf(format+`"strategy":"","preferredHolder":"","writer":"A","write":"B"}`, "old"))
	testbed.Check(t, err)
	l := New(c, "controller", "new")
	if r, _, err := l.Get(ctx); err != nil || *r != record("old") {
		t.Fatalf("got %+v, %v", r, err)
	}
	testbed.Check(t, l.Update(ctx, record("new")))
	resp, err := c.Etcd().Get(ctx, "controller")
	testbed.Check(t, err)
	want := regexp.QuoteMeta(fmt.Sprintf(format, "new")) + `.*"writer":"\w+","write":"\w+"`
	if value := resp.Kvs[0].Value; !regexp.MustCompile(want).Match(value) {
		t.Errorf("the value is %s, want %s", value, want)
	}
}

func TestRecipeIsTheExample(t *testing.T) {
	testbed.CheckRecipe(t, "k8slock", "docs/develop/elections.md")
}
