package onecluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/internal/format/clusterid"
)

// The states of an address that names no cluster.
const frozen, refusing, anonymous = "frozen", "refusing", ""

// network is one endpoint with several addresses.
type network struct {
	mu       sync.Mutex
	clusters map[string]string
	// delay precedes the responses of the address "slow".
	delay time.Duration
	asked int
}

func (*network) Endpoints() []string { return []string{"nodes"} }

func (n *network) Resolve(context.Context, string) ([]string, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Keys(n.clusters)), nil
}

func (n *network) Ask(ctx context.Context, _, address string) (string, error) {
	n.mu.Lock()
	id := n.clusters[address]
	n.asked++
	n.mu.Unlock()
	if address == "slow" {
		time.Sleep(n.delay)
	}
	switch id {
	case frozen:
		<-ctx.Done()
		return "", ctx.Err()
	case refusing:
		return "", errors.New("connection refused")
	}
	return id, nil
}

// set replaces the addresses with pairs of an address and its cluster.
func (n *network) set(pairs ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.clusters = make(map[string]string)
	for pair := range slices.Chunk(pairs, 2) {
		n.clusters[pair[0]] = pair[1]
	}
}

func (n *network) requests() int {
	synctest.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.asked
}

type fixture struct {
	*testing.T
	*network
	*Check
}

func run(t *testing.T, test func(fixture), pairs ...string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		n.set(pairs...)
		test(fixture{t, n, New(t.Context(), n)})
		time.Sleep(surveyTimeout)
	})
}

// admit checks the result for a session of a cluster, and the time that it takes.
func (f fixture) admit(id string, want error, wait time.Duration) {
	f.Helper()
	began := time.Now()
	if err := f.Admit(f.Context(), id, 0); !errors.Is(err, want) || time.Since(began) != wait {
		f.Fatalf("a session of %q got %v after %v, want %v after %v", id, err, time.Since(began), want, wait)
	}
}

func (f fixture) wantPin(want ...string) {
	f.Helper()
	synctest.Wait()
	md, _ := metadata.FromOutgoingContext(f.Pin(f.Context()))
	if got := md[clusterid.Key]; !slices.Equal(got, want) {
		f.Fatalf("requests name the cluster %q, want %q", got, want)
	}
}

func (f fixture) wantRequests(want int) {
	f.Helper()
	if got := f.requests(); got != want {
		f.Fatalf("the surveys have sent %d requests, want %d", got, want)
	}
}

var errRejected = status.Error(codes.Unavailable, clusterid.Rejection)

func TestOneSurveyServesAllSessions(t *testing.T) {
	run(t, func(f fixture) {
		var calls sync.WaitGroup
		for range 100 {
			calls.Go(func() { f.admit("a", nil, 0) })
		}
		calls.Wait()
		time.Sleep(maxSilencePause)
		f.admit("a", nil, 0)
		f.wantRequests(3)
		f.wantPin("a")
	}, "1", "a", "2", "a", "3", anonymous)
}

func TestOneAddressNeedsNoRequest(t *testing.T) {
	run(t, func(f fixture) {
		f.admit("a", nil, 0)
		f.admit("b", nil, 0)
		f.wantPin("b")
		f.wantRequests(0)
	}, "1", "a")
}

func TestServersWithoutTheHeaderAreNotPinned(t *testing.T) {
	run(t, func(f fixture) {
		f.admit("", nil, 0)
		f.admit("", nil, 0)
		f.wantRequests(2)
		f.wantPin()
		f.set("1", "a", "2", "a")
		f.admit("a", nil, 0)
		f.wantPin("a")
	}, "1", anonymous, "2", anonymous)
}

func TestConflictListsTheClustersAndBacksOff(t *testing.T) {
	run(t, func(f fixture) {
		err := f.Admit(f.Context(), "a", 0)
		if want := "(cluster a: nodes at 1, nodes at 3; cluster b: nodes at 2)"; err == nil || !strings.HasSuffix(err.Error(), want) {
			f.Fatalf("got %v, want the suffix %s", err, want)
		}
		for range 600 {
			f.admit("b", ErrConflict, 0)
			time.Sleep(100 * time.Millisecond)
		}
		if surveys := f.requests() / 3; surveys > 10 {
			f.Errorf("%d surveys ran in a minute", surveys)
		}
		f.wantPin()
		f.set("1", "a", "2", "a", "3", "a")
		time.Sleep(2 * maxConflictPause)
		f.admit("a", nil, 0)
	}, "1", "a", "2", "b", "3", "a")
}

func TestLateResponseEndsTheTrustButNotThePin(t *testing.T) {
	run(t, func(f fixture) {
		f.delay = time.Second
		f.admit("a", nil, stragglerTime)
		time.Sleep(f.delay)
		if err := f.Err(); !errors.Is(err, ErrConflict) {
			f.Fatalf("got %v after the late response", err)
		}
		f.wantPin("a")
	}, "1", "a", "slow", "b")
}

func TestOutageIsNoReplacement(t *testing.T) {
	run(t, func(f fixture) {
		f.admit("a", nil, 0)
		time.Sleep(2 * silenceLimit)
		f.set("1", refusing, "2", "b")
		f.admit("b", ErrConflict, 0)
		time.Sleep(silenceLimit - time.Minute)
		f.admit("b", ErrConflict, 0)
		f.wantPin("a")
		time.Sleep(time.Minute)
		f.admit("b", nil, 0)
	}, "1", "a", "2", refusing)
}

func TestRestoreIsFollowed(t *testing.T) {
	for name, after := range map[string]struct {
		pairs []string
		wait  time.Duration
	}{
		"same addresses":  {[]string{"1", "b", "2", "b"}, 0},
		"other addresses": {[]string{"3", "b", "4", "b"}, 0},
		"one node frozen": {[]string{"1", "b", "2", frozen}, surveyTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f fixture) {
				f.admit("a", nil, 0)
				f.set(after.pairs...)
				f.admit("b", nil, after.wait)
				f.wantPin("b")
			}, "1", "a", "2", "a")
		})
	}
}

func TestRejectionStartsASurvey(t *testing.T) {
	run(t, func(f fixture) {
		f.admit("a", nil, 0)
		time.Sleep(time.Second)
		f.set("1", "b")
		f.Observe(context.DeadlineExceeded)
		f.wantPin("a")
		f.Observe(errRejected)
		f.wantPin("b")
	}, "1", "a")
}

func TestSilentAddressIsAskedAgain(t *testing.T) {
	run(t, func(f fixture) {
		f.admit("a", nil, stragglerTime)
		f.set("1", "a", "2", "b")
		time.Sleep(2 * minSilencePause)
		_ = f.Admit(f.Context(), "a", 0) // it does not wait for the survey
		synctest.Wait()
		if err := f.Err(); !errors.Is(err, ErrConflict) {
			f.Fatalf("got %v", err)
		}
	}, "1", "a", "2", frozen)
}

func TestCallersOwnSurveyIsNotRepeated(t *testing.T) {
	run(t, func(f fixture) {
		f.Surveyed("a")
		f.admit("a", nil, 0)
		f.wantRequests(0)
		f.set("1", refusing, "2", "b")
		f.Observe(errRejected)
		f.wantPin("a")
	}, "1", "a", "2", frozen)
}
