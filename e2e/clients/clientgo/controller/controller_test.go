package controller

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"

	"github.com/latchkey-db/latchkey/adapters/k8slock"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/test/testbed"
)

func TestMain(m *testing.M) {
	_ = os.Chdir("../../../..")      // only the root module can build the server; after a failure, the build fails
	metrics.DefaultBindAddress = "0" // no listener
	harness.Run(m)
}

// newManager is the recipe in docs/develop/elections.md.
func newManager(c *client.Client, config *rest.Config) (manager.Manager, *k8slock.Lock, error) {
	lock := k8slock.New(c, "leader/controller", os.Getenv("POD_NAME"))
	mgr, err := manager.New(config, manager.Options{
		LeaderElection:                      true,
		LeaderElectionResourceLockInterface: lock,
	})
	return mgr, lock, err
}

// term is a run of a manager's controllers.
type term struct {
	host  *testbed.Host
	lock  *k8slock.Lock
	token fence.Token
	ended <-chan struct{}
	stop  context.CancelFunc
	// result receives the result of the manager's Start.
	result <-chan error
}

// startManager runs a manager on a host. The election needs no API server, so that only returns errors.
func startManager(t *testing.T, h *testbed.Host, terms chan<- term) {
	t.Helper()
	apiServer := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(apiServer.Close)
	mgr, lock, err := newManager(h.Client, &rest.Config{Host: apiServer.URL})
	testbed.Check(t, err)
	ctx, stop := context.WithCancel(t.Context())
	result := make(chan error, 1)
	testbed.Check(t, mgr.Add(manager.RunnableFunc(func(ctx context.Context) error {
		terms <- term{h, lock, lock.Token(), ctx.Done(), stop, result}
		<-ctx.Done()
		return nil
	})))
	go func() {
		defer close(result)
		result <- mgr.Start(ctx)
	}()
	t.Cleanup(func() {
		stop()
		<-result
	})
}

// successor returns the next term, and checks that the previous one has ended before it.
func successor(t *testing.T, previous term, terms <-chan term) term {
	t.Helper()
	next := testbed.Receive(t, terms)
	select {
	case <-previous.ended:
	default:
		t.Error("the terms overlap")
	}
	if stale := previous.lock.Token(); stale != 0 || previous.token == 0 || next.token <= previous.token {
		t.Errorf("token %d follows %d, whose lock still has %d", next.token, previous.token, stale)
	}
	return next
}

func TestManagersTakeTurns(t *testing.T) {
	t.Setenv("POD_NAME", "pod")
	c, terms := testbed.Start(t), make(chan term, 3)
	for range 3 {
		startManager(t, c.Host(), terms)
	}
	first := testbed.Receive(t, terms)
	first.stop()
	second := successor(t, first, terms)
	testbed.Check(t, testbed.Receive(t, first.result))

	second.host.Partition()
	successor(t, second, terms)
	if err := testbed.Receive(t, second.result); err == nil || !strings.Contains(err.Error(), "leader election lost") {
		t.Errorf("the partitioned manager returned %v", err)
	}
}
