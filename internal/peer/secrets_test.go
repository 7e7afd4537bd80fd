package peer

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"testing"
)

// changing returns Config.Keys for a node that wants "new", and accepts "secret" until old ends.
func changing(old context.Context) func() []Key {
	return func() []Key {
		next, current := fixedKey([]byte("new")), fixedKey([]byte("secret"))
		if old.Err() != nil {
			return []Key{next}
		}
		next.Current, current.Valid = false, old
		return []Key{next, current}
	}
}

func TestDroppedKeyClosesOnlyItsConnections(t *testing.T) {
	old, drop := context.WithCancel(t.Context())
	defer drop()
	n := start(t, func(c *Config) {
		if c.Node != 3 {
			c.Keys = changing(old)
		}
	})
	arrived, respond := make(chan struct{}), make(chan struct{})
	for _, m := range n.meshes {
		m.Handle(func(_ context.Context, _ uint64, request []byte) []byte {
			arrived <- struct{}{}
			select {
			case <-respond:
			case <-t.Context().Done():
			}
			return request
		})
	}
	call := func(from, to uint64) <-chan error {
		done := make(chan error, 1)
		go func() {
			_, err := n.meshes[from].Call(t.Context(), to, []byte("request"))
			done <- err
		}()
		select {
		case <-arrived:
		case err := <-done:
			t.Fatalf("%d to %d: %v", from, to, err)
		}
		return done
	}
	kept, inbound, outbound := call(1, 2), call(3, 1), call(1, 3)
	drop()
	if in, out := <-inbound, <-outbound; !errors.Is(in, ErrLost) || !errors.Is(out, ErrLost) {
		t.Errorf("calls with the old key: inbound %v, outbound %v", in, out)
	}
	close(respond)
	if err := <-kept; err != nil {
		t.Errorf("a call with the new key: %v", err)
	}
	for from, to := range map[uint64]uint64{1: 3, 3: 1} {
		_, err := n.meshes[from].open(t.Context(), greeting{To: to, Purpose: carriesCalls})
		if refused, ok := errors.AsType[*RefusedError](err); !ok || refused.Proved {
			t.Errorf("a new connection from %d to %d: %v", from, to, err)
		}
	}
}

// The caller sends no hints.
func TestKeyIsDroppedDuringAHandshake(t *testing.T) {
	old, drop := context.WithCancel(t.Context())
	defer drop()
	n := start(t, func(c *Config) { c.Keys = changing(old) })
	conn, err := net.Dial("tcp", n.doors[1].Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	io.WriteString(conn, preface)
	h := &handshake{conn: conn, secret: []byte("secret")}
	h.send(opening{versions: supportedVersions, Node: 2, To: 1, Nonce: nonce()})
	if proved, err := h.receiveProved(asCalled, new(challenge)); !proved {
		t.Fatalf("the node did not prove its current key: %v", err)
	}
	drop()
	h.prove(asCaller, greeting{Node: 2, Purpose: carriesCalls})
	var v decision
	if _, err := h.receiveProved(asDecision, &v); err != nil || v.Refused != RefusedCluster {
		t.Errorf("the decision is %+v: %v", v, err)
	}
}

func TestEmptyNodeRecognizesACallerByEitherToken(t *testing.T) {
	urls := []string{"http://127.0.0.1:1"}
	m := &Mesh{cfg: Config{ClusterID: func() uint64 { return 1 }, Membership: func(uint64) Membership { return Membership{URLs: urls} }}}
	o := opening{Node: 1, To: 2}
	if err := m.introduce(&o, changing(t.Context())()); err != nil {
		t.Fatal(err)
	}
	for secret, want := range map[string][]string{"secret": urls, "new": urls, "other": nil} {
		if got, _ := (Caller{cards: o.cards()}).URLs([]string{secret}); !slices.Equal(got, want) {
			t.Errorf("with %q: %v, want %v", secret, got, want)
		}
	}
}
