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
)

var (
	errStarting = errors.New("it has not asked the other members yet")
	errMembers  = errors.New("the members have just changed")
)

// Cluster is a change's view of the members.
type Cluster struct {
	// Members returns the sorted IDs of all members, after a read barrier.
	Members func(context.Context) ([]uint64, error)
	Name    func(node uint64) string
	// Attest calls Ring.Attest on another member.
	Attest func(ctx context.Context, node uint64, nonce []byte) ([]byte, error)
	// Interval lies between two surveys, and Timeout bounds one.
	Interval, Timeout time.Duration
}

// Attest proves which secret the node wants, and whether it accepts only that. It returns nil until that secret is stored.
func (r *Ring) Attest(nonce []byte) []byte {
	if r.unstored.Load() {
		return nil
	}
	return r.attestation(r.c.Node, nonce, len(r.keyring.Load().Offered) == 0)
}

func (r *Ring) attestation(node uint64, nonce []byte, sole bool) []byte {
	mac := hmac.New(sha256.New, []byte(r.wanted.Peer))
	mac.Write(fmt.Appendf(nil, "latchkey attestation %x %t %x", node, sole, nonce))
	return mac.Sum(nil)
}

func (r *Ring) changing() bool {
	k := r.keyring.Load()
	return len(k.Offered) > 0 || k.Closing
}

// Run returns when the node has no unfinished change, or ctx ends. It is called once.
func (r *Ring) Run(ctx context.Context, c Cluster) {
	for r.changing() {
		if err := r.step(ctx, c); err != nil {
			r.c.Report(err)
			if !timing.Sleep(ctx, c.Interval) {
				return
			}
		}
	}
	r.c.Report(nil)
}

// step stores the offer, switches or finishes, or returns why it must wait.
func (r *Ring) step(ctx context.Context, c Cluster) error {
	k := *r.keyring.Load()
	if r.unstored.Load() {
		err := r.c.Store(k)
		r.unstored.Store(err != nil)
		return err
	}
	switched := len(k.Offered) == 0
	if err := r.survey(ctx, c, switched); err != nil {
		return err
	}
	next := datadir.Keyring{Current: r.wanted, TokenChanges: datadir.TokenChanges{Retired: k.Retired, Closing: !switched}}
	if k.Current != r.wanted {
		next.Retired = append(slices.Clone(k.Retired[max(0, len(k.Retired)+1-maxRetired):]), digest(k.Current.Join))
	}
	if err := r.c.Store(next); err != nil {
		return err
	}
	r.dropOthers() // before the node attests that it has
	r.keyring.Store(&next)
	if k.Current != r.wanted {
		r.c.Log.Info("audit", slog.String("action", "ClusterTokenChange"), slog.String("target", c.Name(r.c.Node)), slog.String("result", "ok"))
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
	obstacles = slices.DeleteFunc(obstacles, func(s string) bool { return s == "" })
	if len(obstacles) > 0 {
		slices.Sort(obstacles)
		return errors.New(strings.Join(obstacles, ", "))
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

// ask returns why a member fails the survey, or "".
func (r *Ring) ask(ctx context.Context, c Cluster, node uint64, sole bool) string {
	nonce := []byte(rand.Text())
	switch got, err := c.Attest(ctx, node, nonce); {
	case err != nil:
		return c.Name(node) + " does not respond"
	case len(got) == 0:
		return c.Name(node) + " has not stored its new token"
	case hmac.Equal(got, r.attestation(node, nonce, true)):
	case !hmac.Equal(got, r.attestation(node, nonce, false)):
		return c.Name(node) + " has another token"
	case sole:
		return c.Name(node) + " still accepts another token"
	}
	return ""
}
