package keyring

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/test/peertest"
)

func secretOf(token string) datadir.Secret {
	return datadir.Secret{Peer: "peer " + token, Join: token}
}

// pair is a cluster of the nodes 0 and 1, whose steps a test runs one at a time.
type pair struct {
	Cluster

	t     *testing.T
	disks [2]datadir.Keyring
	rings [2]*Ring
	// diskErr fails every write.
	diskErr error
}

func newPair(t *testing.T) *pair {
	t.Helper()
	p := &pair{t: t}
	p.Cluster = Cluster{
		Name: func(node uint64) string { return fmt.Sprint("n", node) }, Timeout: time.Minute,
		Members: func(context.Context) ([]uint64, error) { return []uint64{0, 1}, nil },
		Mesh: peertest.Mesh(func(ctx context.Context, node uint64, request []byte) ([]byte, error) {
			return peertest.Handle(ctx, p.rings[node], request), nil
		}),
	}
	for node := range uint64(2) {
		p.disks[node].Current = secretOf("old")
		p.restart(node, "new")
	}
	return p
}

func (p *pair) restart(node uint64, token string) *Ring {
	p.rings[node] = New(Config{
		Node: node, Stored: p.disks[node], Configured: []string{token}, Offer: new(secretOf(token)), Report: func(error) {}, Log: slog.New(slog.DiscardHandler),
		Store: func(k datadir.Keyring) error {
			if p.diskErr == nil {
				p.disks[node] = k
			}
			return p.diskErr
		},
	})
	return p.rings[node]
}

func (p *pair) steps(nodes ...int) {
	p.t.Helper()
	for _, node := range nodes {
		if err := p.rings[node].step(p.t.Context(), p.Cluster); err != nil {
			p.t.Fatalf("n%d: %v", node, err)
		}
	}
}

// waits expects that a step fails and changes nothing.
func (p *pair) waits(node int, reason string) {
	p.t.Helper()
	disk, keys := p.disks[node], len(p.rings[node].Keys())
	if err := p.rings[node].step(p.t.Context(), p.Cluster); err == nil || !strings.Contains(err.Error(), reason) {
		p.t.Fatalf("n%d: %v, want %q", node, err, reason)
	}
	if !reflect.DeepEqual(disk, p.disks[node]) || keys != len(p.rings[node].Keys()) {
		p.t.Fatalf("n%d changed its keyring", node)
	}
}

func TestEachStepSurvivesAFailedWriteAndARestart(t *testing.T) {
	p := newPair(t)
	for _, reason := range []string{"n1 has not stored", "n1 still accepts", ""} {
		for node := range 2 {
			if _, err := p.rings[node].ForGuest(); err == nil {
				t.Error("a guest was admitted during the change")
			}
			p.diskErr = errors.New("disk full")
			p.waits(node, "disk full")
			p.diskErr = nil
			p.steps(node)
			p.restart(uint64(node), "new")
			if node == 0 && reason != "" {
				p.waits(0, reason)
			}
		}
	}
	if k, err := p.rings[0].ForGuest(); err != nil || k.Current != secretOf("new") {
		t.Errorf("a guest gets %v: %v", k, err)
	}
	if r := p.restart(0, "old"); !errors.Is(r.Mismatch(), errRetired) || len(r.Keys()) != 1 {
		t.Errorf("with the old token: %v, %d keys", r.Mismatch(), len(r.Keys()))
	}
}

func TestSwitchEndsOnlyTheOldKey(t *testing.T) {
	p := newPair(t)
	keys := p.rings[0].Keys()
	p.steps(0, 1, 0)
	for _, k := range keys {
		if valid := k.Valid.Err() == nil; valid != (string(k.Join) == "new") {
			t.Errorf("%s is valid: %v", k.Join, valid)
		}
	}
}

func TestCancel(t *testing.T) {
	p := newPair(t)
	p.steps(0)
	p.restart(1, "old")
	p.waits(0, "n1 has another token")
	p.restart(0, "old")
	p.steps(0, 0)
	if k := p.disks[0]; k.Current != secretOf("old") || !k.IsZero() {
		t.Errorf("the keyring is %v", k)
	}
}

func TestSurveyCoversExactlyTheMembers(t *testing.T) {
	p := newPair(t)
	p.steps(0, 1)
	var members []uint64
	all := p.Members
	p.Members = func(context.Context) ([]uint64, error) {
		members = append(members, uint64(len(members)))
		return members, nil
	}
	p.waits(0, errMembers.Error())
	p.Members, p.rings[1] = all, p.rings[0] // another node responds in its place
	p.waits(0, "n1 has another token")
}

func TestJoinerGetsOnlyItsOwnOffer(t *testing.T) {
	p := newPair(t)
	p.steps(0)
	r := p.restart(0, "newer")
	joins := func(offered ...datadir.Secret) {
		t.Helper()
		sealed, err := r.Seal("newer")
		if err != nil || bytes.Contains(sealed, []byte("peer ")) {
			t.Fatalf("%q: %v", sealed, err)
		}
		if _, err := Unseal("old", sealed); err == nil {
			t.Error("the old token decrypts the keyring")
		}
		if k, err := Unseal("newer", sealed); err != nil || k.Current != secretOf("old") || !reflect.DeepEqual(k.Offered, offered) {
			t.Errorf("the joiner gets %v: %v", k, err)
		}
	}
	joins() // the offer is not stored yet
	p.steps(0)
	joins(secretOf("newer"))
	for _, token := range []string{"old", "new"} {
		if _, err := r.Seal(token); err == nil {
			t.Errorf("%s was admitted", token)
		}
	}
}

func TestKeyringIsBounded(t *testing.T) {
	p := newPair(t)
	for i := range maxRetired + 2 {
		p.restart(0, fmt.Sprint(i))
		p.restart(1, fmt.Sprint(i))
		p.steps(0, 1, 0, 1)
	}
	for i := range maxOffered {
		p.restart(0, fmt.Sprint("typo ", i))
		p.steps(0)
	}
	if r := p.restart(0, "another"); !errors.Is(r.Mismatch(), errTooMany) || len(r.Keys()) != 1+maxOffered || len(p.disks[0].Retired) != maxRetired {
		t.Errorf("%v, with the keyring %v", r.Mismatch(), p.disks[0])
	}
}
