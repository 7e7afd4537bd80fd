package keyring

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/router/peercall"
)

// firstPause follows the first failure of a step. The members take their steps at about the same time.
const firstPause = 10 * time.Millisecond

var (
	errStarting = errors.New("it has not asked the other members yet")
	errMembers  = errors.New("the members have just changed")
)

// Cluster is a change's view of the members.
type Cluster struct {
	// Members returns the sorted IDs of all members, after a read barrier.
	Members func(context.Context) ([]uint64, error)
	Name    func(node uint64) string
	// Mesh reaches the other members.
	Mesh peercall.Mesh
	// Interval is the longest pause between two surveys, and Timeout bounds one.
	Interval, Timeout time.Duration
}

// Attest proves which secret the node wants, and whether it accepts only that. It returns nil until that secret is stored.
func (r *Ring) Attest(nonce []byte) []byte {
	if r.unstored.Load() {
		return nil
	}
	s := r.state.Load()
	return s.attestation(r.c.Node, nonce, len(s.Offered) == 0)
}

func (s *state) attestation(node uint64, nonce []byte, sole bool) []byte {
	mac := hmac.New(sha256.New, []byte(s.wanted.Peer))
	mac.Write(fmt.Appendf(nil, "latchkey attestation %x %t %x", node, sole, nonce))
	return mac.Sum(nil)
}

func (r *Ring) changing() bool {
	s := r.state.Load()
	return len(s.Offered) > 0 || s.Closing
}

// changingToken is changing, except for the replacement of a public peer key.
func (r *Ring) changingToken() bool {
	s := r.state.Load()
	return r.changing() && slices.ContainsFunc(accepted(&s.Keyring), func(secret datadir.Secret) bool { return !r.publicJoin(secret) })
}

// report records why the next step must wait.
func (r *Ring) report(err error) {
	r.obstacle.Store(&err)
	if r.changingToken() {
		r.c.Report(err)
	} else {
		r.c.Report(nil)
	}
}

// Run returns when the node has no unfinished change and no public peer key, or ctx ends. It is called once.
func (r *Ring) Run(ctx context.Context, c Cluster) {
	backoff := timing.Backoff{First: firstPause, Max: c.Interval}
	for r.changing() || r.replacing() {
		before := r.state.Load()
		err := r.step(ctx, c)
		if r.state.Load() != before {
			backoff.Reset()
		}
		if err != nil {
			r.report(err)
			if !timing.Sleep(ctx, backoff.Next()) {
				return
			}
		}
	}
	r.markClosed()
	r.c.Report(nil)
}

// step stores the offer, switches or finishes, or returns why it must wait.
func (r *Ring) step(ctx context.Context, c Cluster) error {
	if r.unstored.Load() {
		err := r.c.Store(r.state.Load().Keyring)
		r.unstored.Store(err != nil)
		return err
	}
	if r.replacing() {
		// The cancellation of a token change can finish without a random key.
		if err := r.adopt(ctx, c); err != nil && !r.changing() {
			return err
		}
	}
	s := r.state.Load()
	switched := len(s.Offered) == 0
	if err := r.survey(ctx, c, switched); err != nil {
		return err
	}
	next := &state{wanted: s.wanted}
	next.Current, next.Retired, next.Closing = s.wanted, s.Retired, !switched
	newToken := s.Current.Join != s.wanted.Join
	if newToken {
		next.Retired = append(slices.Clone(s.Retired[max(0, len(s.Retired)+1-maxRetired):]), digest(s.Current.Join))
	}
	if err := r.c.Store(next.Keyring); err != nil {
		return err
	}
	r.dropOthers() // before the node attests that it has
	r.state.Store(next)
	if newToken {
		r.c.Log.Info("audit", slog.String("action", "ClusterTokenChange"), slog.String("target", c.Name(r.c.Node)), slog.String("result", "ok"))
	} else if s.Current != s.wanted {
		r.c.Log.Info("the cluster token is public, so the members now use a random peer secret")
	}
	return nil
}

// survey returns nil if all members want this node's secret and, with sole, accept no other.
func (r *Ring) survey(ctx context.Context, c Cluster, sole bool) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	members, err := c.Members(ctx)
	if err != nil {
		return fmt.Errorf("read the members: %w", err)
	}
	obstacles := make([]string, len(members))
	var asking sync.WaitGroup
	for i, node := range members {
		if node != r.c.Node {
			asking.Go(func() { obstacles[i] = r.ask(ctx, c, node, sole) })
		}
	}
	asking.Wait()
	if err := joinObstacles(obstacles); err != nil {
		return err
	}
	// A member may have admitted a node with the old token just before it attested.
	after, err := c.Members(ctx)
	if err != nil {
		return fmt.Errorf("read the members: %w", err)
	}
	if !slices.Equal(members, after) {
		return errMembers
	}
	return nil
}

// joinObstacles returns an error with all obstacles that are not empty, or nil.
func joinObstacles(obstacles []string) error {
	obstacles = slices.DeleteFunc(obstacles, func(s string) bool { return s == "" })
	if len(obstacles) == 0 {
		return nil
	}
	slices.Sort(obstacles)
	return errors.New(strings.Join(obstacles, ", "))
}

// ask returns why a member fails the survey, or "".
func (r *Ring) ask(ctx context.Context, c Cluster, node uint64, sole bool) string {
	s, nonce := r.state.Load(), []byte(rand.Text())
	switch got, err := attestMethod.Call(ctx, c.Mesh, node, nonce); {
	case err != nil:
		return c.Name(node) + " does not respond"
	case len(got) == 0:
		return c.Name(node) + " has not stored its new token"
	case hmac.Equal(got, s.attestation(node, nonce, true)):
	case !hmac.Equal(got, s.attestation(node, nonce, false)):
		return c.Name(node) + " has another token"
	case sole:
		return c.Name(node) + " still accepts another token"
	}
	return ""
}
