package logins

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const ttl = 80 * time.Second

func record(number uint64, user string) Record {
	return Record{Number: number, User: user, Digest: Digest("secret"), Recency: number}
}

func valid(t *Table, number uint64) bool {
	_, ok := t.Use(fmt.Sprint("secret.", number))
	return ok
}

// pair is two nodes that apply each report at once.
type pair struct {
	t     *testing.T
	nodes [2]Table
	down  atomic.Bool
	// reports counts the reports.
	reports atomic.Int64
}

func newPair(t *testing.T, tokens uint64) *pair {
	t.Helper()
	p := &pair{t: t}
	for i := range p.nodes {
		n := &p.nodes[i]
		n.Load(nil)
		for number := range tokens {
			n.Add(record(number+1, "u"))
		}
		n.Open(ttl)
		go n.Maintain(t.Context(), p)
		time.Sleep(time.Second)
	}
	return p
}

func (p *pair) ConfirmUsers(context.Context) error {
	if p.down.Load() {
		return errors.New("no quorum")
	}
	return nil
}

func (p *pair) ReportTokens(_ context.Context, r Report) error {
	p.reports.Add(1)
	if n := len(r.Used) + len(r.Expired); n > maxReport {
		p.t.Errorf("a report has %d numbers", n)
	}
	for i := range p.nodes {
		p.nodes[i].Touch(r.Used, 0)
		p.nodes[i].Delete(r.Expired)
	}
	return nil
}

// keepUsing uses the first token at the second node for three TTLs.
func (p *pair) keepUsing() {
	p.t.Helper()
	for range 6 {
		time.Sleep(ttl / 2)
		if !valid(&p.nodes[1], 1) {
			p.t.Fatal("a token in use was rejected")
		}
	}
}

func TestUseAtOneNodeCountsAtAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, 2*maxReport)
		p.keepUsing()
		if !valid(&p.nodes[0], 1) {
			t.Error("the other node rejects the token")
		}
		time.Sleep(ttl + ttl/reportsPerTTL + maxRound)
		if valid(&p.nodes[0], 1) || valid(&p.nodes[1], 1) {
			t.Error("an unused token outlasts its TTL by more than a report interval")
		}
		time.Sleep(ttl / 2)
		if !p.nodes[0].empty() {
			t.Error("expired tokens are still stored")
		}
	})
}

// Nobody presents the token before the restart.
func TestExpiredTokenIsDeletedPromptly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, 1)
		time.Sleep(ttl + 2*time.Second)
		p.nodes[0].Open(ttl)
		if valid(&p.nodes[0], 1) {
			t.Error("a restart has revived an expired token")
		}
	})
}

func TestUseJustBeforeTheExpiryKeepsAToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, 1)
		time.Sleep(ttl - time.Second - time.Millisecond)
		if !valid(&p.nodes[1], 1) {
			t.Fatal("the token has expired early")
		}
		time.Sleep(ttl / 2)
		if !valid(&p.nodes[0], 1) {
			t.Error("the other node has deleted the token")
		}
	})
}

func TestBusyTokenIsReportedOncePerInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, 1)
		for range ttl / maxRound {
			valid(&p.nodes[0], 1)
			time.Sleep(maxRound)
		}
		if n := p.reports.Load(); n > reportsPerTTL+1 {
			t.Errorf("%d reports within a TTL", n)
		}
	})
}

// lateReport delivers another node's report with the read barrier.
type lateReport struct{ *pair }

func (l lateReport) ConfirmUsers(ctx context.Context) error {
	return l.ReportTokens(ctx, Report{Used: []uint64{1}})
}

func TestExpireDeletesOnlyAnIdleToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, 2)
		node := &p.nodes[0]
		p.down.Store(true)
		if err := node.Expire(t.Context(), p, "secret.1"); err != nil {
			t.Errorf("a live token needs a quorum: %v", err)
		}
		time.Sleep(ttl)
		if err := node.Expire(t.Context(), p, "guess.1"); err != nil {
			t.Errorf("a wrong secret needs a quorum: %v", err)
		}
		if node.Expire(t.Context(), p, "secret.1") == nil {
			t.Error("a token may be rejected although it is still stored")
		}

		p.down.Store(false)
		if err := errors.Join(node.Expire(t.Context(), lateReport{p}, "secret.1"), node.Expire(t.Context(), p, "secret.2")); err != nil {
			t.Fatal(err)
		}
		node.Open(ttl)
		if !valid(node, 1) || valid(node, 2) {
			t.Errorf("the reported token is valid: %v, the idle one: %v", valid(node, 1), valid(node, 2))
		}
	})
}

func TestOutageDeletesNoTokenInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, 2)
		p.keepUsing()
		p.down.Store(true)
		p.keepUsing()
		p.down.Store(false)
		time.Sleep(ttl / 2)
		if !valid(&p.nodes[0], 1) {
			t.Error("the first node to reach the quorum deleted a token that the other was using")
		}
	})
}

func TestOnlyTheExactTokenIsValid(t *testing.T) {
	var table Table
	table.Load([]Record{record(1, "u")})
	if valid(&table, 1) {
		t.Error("a token is valid before Open")
	}
	table.Open(ttl)
	for _, token := range []string{"", ".", ".1", "secret", "secret.", "secret.2", "secret.01", "secret.1.1", "other.1", string(Digest("secret")) + ".1"} {
		if _, ok := table.Use(token); ok {
			t.Errorf("%q is valid", token)
		}
	}
	if user, ok := table.Use("secret.1"); !ok || user != "u" {
		t.Errorf("the token gives %q, %v", user, ok)
	}
}

func TestFloodEvictsOnlyItsOwnIdleTokens(t *testing.T) {
	var table Table
	table.Load([]Record{record(1, "other")})
	const first, last = 2, maxPerUser + 1
	for number := uint64(first); number <= last; number++ {
		if evicted := table.Add(record(number, "u")); evicted != nil {
			t.Fatalf("login %d evicted tokens", number)
		}
	}
	table.Touch([]uint64{first}, last)
	evicted := table.Add(record(last+1, "u"))
	if len(evicted) != maxPerUser+1-keptPerUser || slices.Min(evicted) != first+1 || slices.Max(evicted) != first+uint64(len(evicted)) {
		t.Errorf("evicted %d tokens from %d to %d", len(evicted), slices.Min(evicted), slices.Max(evicted))
	}
}
