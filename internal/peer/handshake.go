package peer

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// The handshake is the first exchange on a connection, after TLS:
//
//	caller  preface, opening  the target's ID, the caller's claimed ID, its protocol versions, a nonce
//	called  challenge         its ID and a nonce; authenticated
//	caller  greeting          its data directory ID and the stream's purpose; authenticated
//	called  decision          its data directory ID, or why it rejects the caller; authenticated
//
// An authenticated message carries a proof: an HMAC-SHA256, keyed with the cluster's secret, of the
// sender's role and the whole transcript so far, including IDs, nonces and the message itself. A
// proof therefore cannot be replayed on another connection, in the other direction or to another
// node. An intermediary that relays the bytes of two nodes can only connect those two with each
// other. Without TLS, it can also modify the traffic after the handshake.
//
// Until the other side has authenticated itself, the caller reveals only IDs and whether it has a
// cluster, and the called side reveals only its ID.

// preface starts every connection. What follows may differ between protocol versions.
const preface = "latchkey peer \r\n"

const (
	// maxGreeting bounds a message of the handshake.
	maxGreeting = 16 << 10
	// nonceBytes is the length of a nonce.
	nonceBytes = 32
)

// role identifies the handshake step that a proof belongs to.
type role string

const (
	asCalled   role = "called"
	asCaller   role = "caller"
	asDecision role = "verdict"
)

// opening is the first message of a handshake. It is not authenticated.
type opening struct {
	// versions are those that the caller supports.
	versions
	// Node is the caller, and To the node that it expects to reach.
	Node  uint64 `json:"node"`
	To    uint64 `json:"to"`
	Nonce []byte `json:"nonce"`
	// Guest says that the caller uses guestSecret.
	Guest bool `json:"guest,omitempty"`
	// New says that the caller has no cluster. Otherwise Card has its encrypted peer URLs
	// (caller.go).
	New  bool   `json:"new,omitempty"`
	Card []byte `json:"card,omitempty"`
	// NextCard is Card for the preferred key, if that is not the current one.
	NextCard []byte `json:"next_card,omitempty"`
	// Hints name the caller's secrets, the preferred one first (secrets.go).
	Hints [][]byte `json:"hints,omitempty"`
}

func (o *opening) cards() [][]byte { return [][]byte{o.Card, o.NextCard} }

// joins reports whether the caller proves a join secret.
func (o *opening) joins() bool { return o.Node == 0 && o.To == 0 }

// challenge is the response to an opening.
type challenge struct {
	// Protocol is the version that both sides use from now on, or 0 in a refusal.
	Protocol int    `json:"protocol,omitempty"`
	Node     uint64 `json:"node"`
	Nonce    []byte `json:"nonce"`
	// Refused is empty if the caller may continue.
	Refused RefusalKind `json:"refused,omitempty"`
	Text    string      `json:"text,omitempty"`
}

// handshake is one side of a handshake.
type handshake struct {
	conn   net.Conn
	secret []byte
	// transcript is the transcript: all bytes that both sides have sent, including proofs.
	transcript []byte
}

// send sends a message.
func (h *handshake) send(v any) error { return h.write("", v) }

// prove sends a message with a proof.
func (h *handshake) prove(as role, v any) error { return h.write(as, v) }

func (h *handshake) write(as role, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode handshake: %w", err)
	}
	if len(b) > maxGreeting {
		return fmt.Errorf("%w: %d bytes in a handshake", ErrTooLarge, len(b))
	}
	from := len(h.transcript)
	h.transcript = append(binary.BigEndian.AppendUint32(h.transcript, uint32(len(b))), b...) //nolint:gosec // checked above
	if as != "" {
		h.transcript = append(h.transcript, h.proof(as)...)
	}
	if _, err := h.conn.Write(h.transcript[from:]); err != nil {
		return fmt.Errorf("handshake: %w", err)
	}
	return nil
}

// receive reads a message.
func (h *handshake) receive(v any) error {
	b, err := h.message()
	if err != nil {
		return err
	}
	return decodeGreeting(b, v)
}

// receiveProved reads a message with a proof, and reports whether the proof is valid. If not, it
// decodes nothing.
func (h *handshake) receiveProved(as role, v any) (bool, error) {
	key, err := h.receiveProvedBy([]Key{{Peer: h.secret}}, as, v)
	return key != nil, err
}

// receiveProvedBy is receiveProved for several keys. It returns the one that fits, or nil, and the handshake continues with it.
func (h *handshake) receiveProvedBy(keys []Key, as role, v any) (*Key, error) {
	b, err := h.message()
	if err != nil {
		return nil, err
	}
	before, got := *h, make([]byte, sha256.Size)
	if err := h.read(got); err != nil {
		return nil, err
	}
	for _, k := range keys {
		before.secret = k.Peer
		if hmac.Equal(got, before.proof(as)) {
			h.secret = k.Peer
			return &k, decodeGreeting(b, v)
		}
	}
	return nil, nil
}

func decodeGreeting(b []byte, v any) error {
	if err := json.Unmarshal(b, v); err != nil {
		return fmt.Errorf("%w: %w", errStream, err)
	}
	return nil
}

// message reads the bytes of one message.
func (h *handshake) message() ([]byte, error) {
	var size [4]byte
	if err := h.read(size[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(size[:])
	if n > maxGreeting {
		return nil, fmt.Errorf("%w: %d bytes in a handshake", errStream, n)
	}
	b := make([]byte, n)
	return b, h.read(b)
}

func (h *handshake) read(b []byte) error {
	if _, err := io.ReadFull(h.conn, b); err != nil {
		return fmt.Errorf("handshake: %w", err)
	}
	h.transcript = append(h.transcript, b...)
	return nil
}

// proof returns the HMAC of the transcript so far, which only a holder of the secret can compute.
func (h *handshake) proof(as role) []byte {
	mac := hmac.New(sha256.New, h.secret)
	mac.Write(binary.BigEndian.AppendUint32(nil, uint32(len(as)))) //nolint:gosec // a constant's length
	mac.Write([]byte(as))
	mac.Write(h.transcript)
	return mac.Sum(nil)
}

func nonce() []byte {
	b := make([]byte, nonceBytes)
	_, _ = rand.Read(b) // never fails
	return b
}

// bound interrupts the handshake's reads and writes when ctx ends. stop undoes that, and returns
// false if ctx has already ended.
func bound(ctx context.Context, conn net.Conn) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })
}

// call runs the caller's side of the handshake on a new connection.
func (m *Mesh) call(conn net.Conn, g greeting) error {
	h, keys := &handshake{conn: conn}, m.cfg.keys()
	if _, err := conn.Write([]byte(preface)); err != nil {
		return fmt.Errorf("handshake: %w", err)
	}
	o := opening{versions: supportedVersions, Node: m.cfg.Node, To: g.To, Nonce: nonce(), Guest: g.Join != nil && g.Join.GuestKey != nil}
	if err := m.introduce(&o, keys); err != nil {
		return err
	}
	if err := h.send(&o); err != nil {
		return err
	}
	var c challenge
	key, err := h.receiveProvedBy(keys, asCalled, &c)
	switch {
	case err != nil:
		return err
	case key == nil:
		return &RefusedError{Node: g.To, Kind: RefusedCluster, Text: anotherToken}
	case c.Refused != "":
		return &RefusedError{Node: g.To, Kind: c.Refused, Text: c.Text, Proved: true}
	case supportedVersions.common(versions{Protocol: c.Protocol}) != c.Protocol || c.Protocol == 0:
		return fmt.Errorf("%w: it requested version %d", errStream, c.Protocol)
	case c.Node != g.To && g.To != 0: // a join request and a probe expect no particular node
		return &RefusedError{Node: g.To, Kind: RefusedOther, Text: wrongNode(g.To, c.Node), Proved: true}
	}
	g.Hello = m.hello(g.To)
	if err := h.prove(asCaller, &g); err != nil {
		return err
	}
	v := decision{key: *key}
	proved, err := h.receiveProved(asDecision, &v)
	if err != nil {
		return err
	}
	if !proved || key.Valid.Err() != nil {
		return fmt.Errorf("%w: unauthenticated handshake response", errStream)
	}
	if g.seen != nil {
		*g.seen = v
		g.seen.Node = c.Node // a refusal has no Hello
	}
	if g.Purpose == asksToJoin && v.Refused == "" {
		g.Join.admission = v.Admission
		return nil
	}
	if err := m.checkDecision(g.To, &v); err != nil {
		return err
	}
	return m.checkDialed(&g, v.Process)
}

// answer runs the called side of the handshake. On success, the connection counts towards the
// caller's limit, and must be released with leave.
func (m *Mesh) answer(ctx context.Context, conn net.Conn) (*greeting, error) {
	if err := m.secure(conn); err != nil {
		return nil, err
	}
	h := &handshake{conn: conn}
	first := make([]byte, len(preface))
	if _, err := io.ReadFull(conn, first); err != nil {
		return nil, err
	}
	if string(first) != preface {
		m.logUnexpectedTLS(conn, first)
		return nil, errProtocol
	}
	var o opening
	if err := h.receive(&o); err != nil {
		return nil, err
	}
	g := greeting{key: chooseKey(m.cfg.keys(), &o)}
	defer m.noteCaller(conn, &o, &g)
	join := m.cfg.Join
	if o.joins() && o.Guest && m.cfg.Expects != nil {
		g.key, join = fixedKey([]byte(guestSecret)), m.admitGuest
	}
	h.secret = g.key.secret(o.joins())
	c := challenge{Protocol: supportedVersions.common(o.versions), Node: m.cfg.Node, Nonce: nonce()}
	refusal := m.checkOpening(&o)
	if refusal != nil {
		c.Refused, c.Text = refusal.Refused, refusal.Text
		return nil, errors.Join(notAdmitted(refusal), h.prove(asCalled, &c))
	}
	if err := h.prove(asCalled, &c); err != nil {
		return nil, err
	}
	proved, err := h.receiveProved(asCaller, &g)
	if err != nil {
		return nil, err
	}
	refusal = &decision{Refused: RefusedCluster, Text: anotherToken}
	if proved && g.key.Valid.Err() == nil {
		refusal = m.checkCaller(ctx, conn, &o, &g)
	}
	if refusal == nil && !m.enter(o.Node) {
		refusal = &decision{Refused: RefusedOther, Text: fmt.Sprintf("it has more than %d streams", maxStreams)}
	}
	if refusal != nil {
		return nil, errors.Join(notAdmitted(refusal), h.prove(asDecision, refusal))
	}
	let := decision{Hello: m.hello(o.Node)}
	if g.Purpose == asksToJoin {
		if let.Admission, err = m.serveJoin(ctx, conn, &g, join); err != nil {
			let = *refuse(kindOf(err), "%v", err)
		}
	}
	if err := h.prove(asDecision, &let); err != nil {
		m.leave(o.Node)
		return nil, err
	}
	return &g, nil
}

// checkCaller checks the caller's address before checkGreeting lets Config.Admit learn anything from
// it. A Probe is exempt: checkGreeting always rejects it, and the kind of that refusal keeps the
// caller from creating a second cluster. So is FindDuplicate, which is always rejected too.
func (m *Mesh) checkCaller(ctx context.Context, conn net.Conn, o *opening, g *greeting) *decision {
	if probe := o.To == 0 && g.Purpose != asksToJoin; !probe && (o.Node == 0 || o.Node != m.cfg.Node) {
		if refusal := m.checkAddress(ctx, conn, g); refusal != nil {
			return refusal
		}
	}
	if refusal := m.checkGreeting(o, g); refusal != nil {
		return refusal
	}
	return m.checkProcess(ctx, conn, g)
}

// notAdmitted returns the error of a handshake that rejected the caller.
func notAdmitted(v *decision) error { return fmt.Errorf("%w: %s", errNotAdmitted, v.Text) }
