package remote

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
)

// The result types of a system shard command.
const (
	resultNone  uint64 = 0
	resultFalse uint64 = 1
	resultTrue  uint64 = 2
	resultText  uint64 = 3
)

// SystemLeader returns the leader of the system shard on another node as this node's
// replica knows it, nil if there is none.
func SystemLeader(mesh Mesh, c *system.Cluster) system.Leader {
	known, over := c.Replica().LeaderOfTerm()
	node := c.NodeOf(known.ReplicaID)
	if node == 0 || node == c.MemberID() {
		return nil
	}
	return &systemLeader{client: client{mesh: mesh, node: node, over: over}}
}

// systemLeader is the system shard's leader on another node.
type systemLeader struct {
	client
}

var _ system.Leader = (*systemLeader)(nil)

// Propose puts a command through the leader's log.
func (l *systemLeader) Propose(ctx context.Context, kind raft.Kind, payload []byte) (result any, index uint64, err error) {
	request := append([]byte{methodSystemPropose, byte(kind)}, payload...)
	r, err := l.roundTrip(ctx, false, request)
	if err != nil {
		return nil, 0, err
	}
	index = r.uvarint()
	result = cutResult(&r)
	if err := r.done(); err != nil {
		return nil, 0, openOutcome(err)
	}
	return result, index, nil
}

// Confirm confirms the leadership with a read barrier.
func (l *systemLeader) Confirm(ctx context.Context) (index uint64, err error) {
	r, err := l.roundTrip(ctx, true, []byte{methodSystemConfirm})
	if err != nil {
		return 0, err
	}
	index = r.uvarint()
	return index, r.done()
}

// Ask asks the oracle.
func (l *systemLeader) Ask(ctx context.Context, count int, by raft.Leading, voted raft.Voted) (b raft.Block, err error) {
	method := methodAsk
	if by.Confined || count == 0 {
		method = methodAskConfined
	}
	request := binary.AppendUvarint([]byte{method}, uint64(count))
	if by.Rest != nil {
		request = appendPortions([]byte{methodAskShared}, slices.Collect(by.Portions(count)))
	} else if count > 0 || voted != (raft.Voted{}) {
		request = appendLeading(request, by)
	}
	if voted != (raft.Voted{}) {
		request = binary.AppendUvarint(binary.AppendUvarint(request, voted.ReplicaID), voted.Term)
	}
	r, err := l.roundTrip(ctx, true, request)
	if err != nil {
		return b, err
	}
	b.First, b.Newest, b.Compacted = r.varint(), r.varint(), r.varint()
	if method == methodAskConfined && len(r.rest) > 0 {
		b.Activity = r.activity()
	}
	return b, r.done()
}

func appendPortions(dst []byte, portions []raft.Portion) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(portions)))
	for _, p := range portions {
		dst = appendBool(appendLeading(binary.AppendUvarint(dst, uint64(p.Count)), p.Leading), p.Confined)
	}
	return dst
}

// portions decodes the output of appendPortions as one request.
func (r *reader) portions() raft.Portion {
	portions := list(r, r.count(4), func() raft.Portion {
		p := r.portion()
		p.Confined = r.bool()
		return p
	})
	if len(portions) == 0 || len(portions) > raft.MaxPortions {
		r.bad = true
		return raft.Portion{}
	}
	return raft.JoinPortions(portions)
}

// portion decodes a number of revisions and, if the request names one, their leader.
func (r *reader) portion() (p raft.Portion) {
	count := r.uvarint()
	p.Count, r.bad = int(count), r.bad || count > maxAsked
	if len(r.rest) > 0 {
		p.Leading = r.leading()
	}
	return p
}

// appendActivity writes each slot as its excess over the floor, which is 0 for most.
func appendActivity(dst []byte, a *raft.Activity) []byte {
	dst = binary.AppendVarint(binary.AppendUvarint(dst, a.SystemIndex), a.Floor)
	for _, last := range &a.Last {
		dst = binary.AppendVarint(dst, max(last-a.Floor, 0))
	}
	return dst
}

func (r *reader) activity() *raft.Activity {
	a := &raft.Activity{SystemIndex: r.uvarint(), Floor: r.varint()}
	for i := range a.Last {
		a.Last[i] = a.Floor + r.varint()
	}
	return a
}

// CheckClaims asks the oracle about claims.
func (l *systemLeader) CheckClaims(ctx context.Context, claims []raft.Claim) (since raft.Since, confirmed []bool, err error) {
	request := binary.AppendUvarint([]byte{methodCheckClaims}, uint64(len(claims)))
	for _, c := range claims {
		request = appendSince(appendLeading(request, c.Leading), c.Since)
	}
	r, err := l.roundTrip(ctx, true, request)
	if err != nil {
		return since, nil, err
	}
	since = r.since()
	confirmed = list(&r, r.count(1), r.bool)
	return since, confirmed, r.done()
}

func appendLeading(dst []byte, l raft.Leading) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, l.ShardID), l.Term)
}

func (r *reader) leading() raft.Leading {
	return raft.Leading{ShardID: r.uvarint(), Term: r.uvarint()}
}

func appendSince(dst []byte, s raft.Since) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, s.Term), s.Unnamed)
}

func (r *reader) since() raft.Since {
	return raft.Since{Term: r.uvarint(), Unnamed: r.uvarint()}
}

// maxAsked bounds the revisions that one leader may request at once.
const maxAsked = 1 << 20

// systemMethod returns the row of a method of the system shard.
func systemMethod(serve nodeCall) method {
	return method{node: func(s *Server, ctx context.Context, r *reader) ([]byte, error) {
		if s.System == nil {
			return nil, raft.ErrNotLeader
		}
		return serve(s, ctx, r)
	}}
}

func (s *Server) systemPropose(ctx context.Context, r *reader) ([]byte, error) {
	if len(r.rest) == 0 {
		return nil, errMalformed
	}
	result, index, err := s.System.Propose(ctx, raft.Kind(r.rest[0]), r.rest[1:])
	if err != nil {
		return nil, err
	}
	return appendResult(binary.AppendUvarint([]byte{codeOK}, index), result)
}

func (s *Server) systemConfirm(ctx context.Context, _ *reader) ([]byte, error) {
	return indexed(s.System.Confirm)(ctx, []byte{codeOK})
}

func (s *Server) checkClaims(ctx context.Context, r *reader) ([]byte, error) {
	claims := list(r, r.count(4), func() raft.Claim { return raft.Claim{Leading: r.leading(), Since: r.since()} })
	if err := r.done(); err != nil {
		return nil, err
	}
	since, confirmed, err := s.System.CheckClaims(ctx, claims)
	if err != nil {
		return nil, err
	}
	dst := binary.AppendUvarint(appendSince([]byte{codeOK}, since), uint64(len(confirmed)))
	for _, ok := range confirmed {
		dst = appendBool(dst, ok)
	}
	return dst, nil
}

// oracleMethod returns the row of methodAsk or one of its variants.
func oracleMethod(variant byte) method {
	return systemMethod(func(s *Server, ctx context.Context, r *reader) ([]byte, error) { return s.askOracle(ctx, variant, r) })
}

// askOracle serves methodAsk and its variants.
func (s *Server) askOracle(ctx context.Context, method byte, r *reader) ([]byte, error) {
	var p raft.Portion
	confined := method == methodAskConfined
	if method == methodAskShared {
		p = r.portions()
	} else {
		p = r.portion()
		p.Confined = confined && p.Term != 0
	}
	var voted raft.Voted
	if len(r.rest) > 0 {
		voted = raft.Voted{ReplicaID: r.uvarint(), Term: r.uvarint()}
	}
	if err := r.done(); err != nil {
		return nil, errMalformed
	}
	b, err := s.System.Ask(ctx, p.Count, p.Leading, voted)
	if err != nil {
		return nil, err
	}
	dst := binary.AppendVarint(binary.AppendVarint(binary.AppendVarint([]byte{codeOK}, b.First), b.Newest), b.Compacted)
	if confined && b.Activity != nil {
		dst = appendActivity(dst, b.Activity)
	}
	return dst, nil
}

// appendResult writes the result of a command, which is a bool, a text or nothing.
func appendResult(dst []byte, result any) ([]byte, error) {
	switch v := result.(type) {
	case nil:
		return binary.AppendUvarint(dst, resultNone), nil
	case bool:
		if v {
			return binary.AppendUvarint(dst, resultTrue), nil
		}
		return binary.AppendUvarint(dst, resultFalse), nil
	case string:
		return appendBytes(binary.AppendUvarint(dst, resultText), []byte(v)), nil
	}
	return nil, fmt.Errorf("%w: a result of type %T", errMalformed, result)
}

func cutResult(r *reader) any {
	switch r.uvarint() {
	case resultNone:
		return nil
	case resultFalse:
		return false
	case resultTrue:
		return true
	case resultText:
		return string(r.bytes())
	}
	r.bad = true
	return nil
}
