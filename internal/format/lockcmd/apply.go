package lockcmd

import (
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// State is a shard's state while it applies a command.
type State interface {
	// Get and EachLeasedChild are those of mvcc.Writer.
	Get(key []byte) *mvccpb.KeyValue
	EachLeasedChild(dir []byte, after, before int64, fn func(*mvccpb.KeyValue) bool) error
	// Write runs ops at one revision. It may keep their keys and values, but not the messages.
	Write(ops []*pb.RequestOp) error

	// Lease describes a lease that this shard owns. It returns false if there is none.
	Lease(id int64) (LeaseInfo, bool)
	// Attachable returns the error of attaching a key to a lease, or nil.
	Attachable(id int64) error
	Grant(l *Lease) error
	Resize(l *Lease) error
	Revoke(id int64) error
	// Receipt and SetReceipt are those of lease.Table.
	Receipt(id int64) int64
	SetReceipt(id, token int64) error
}

// LeaseInfo is what a command needs to know about a lease.
type LeaseInfo struct {
	TTL int64
	// Keys is the number of attached keys on this shard. Counting may stop at 2.
	Keys int
	// Pinned means that other shards may have keys on the lease, that a cross-shard transaction uses it,
	// or that it is ending.
	Pinned bool
}

// Applier applies commands one at a time, and reuses its memory between them. The zero value is ready for use, and must
// not be copied afterwards.
type Applier struct {
	writes writes
	scan   scan
	// visit is scan.visit, bound once.
	visit func(*mvccpb.KeyValue) bool
}

// Apply evaluates the command's conditions and, if they hold, makes its changes. The caller sets the
// result's header. If want is false nobody reads the result, and an optional Check is skipped.
func (a *Applier) Apply(s State, c *Command, want bool) (Result, error) {
	if c.OnlyReceipt() {
		status, err := c.applyReceipt(s)
		return Result{Status: status}, err
	}
	current := s.Get(c.GetKey())
	if current.GetModRevision() != c.GetModRevision() {
		return Result{Status: Stale}, nil
	}
	r := Result{Status: c.checkLeases(s)}
	if r.Status != Applied {
		return r, nil
	}
	for _, id := range c.appendAttaches(make([]int64, 0, 2)) {
		if err := s.Attachable(id); err != nil {
			return Result{}, err
		}
	}
	if id := c.SoleLease(); id != 0 {
		if info, owned := s.Lease(id); !owned || info.Pinned || info.Keys > 0 {
			return Result{Status: Busy}, nil
		}
	}
	if check := c.GetCheck(); check != nil && (want || check.GetRequired()) {
		var err error
		if r.Clear, err = a.passes(s, check, keys.Directory(c.GetKey()), current); err != nil {
			return Result{}, err
		}
		if !r.Clear && check.GetRequired() {
			return Result{Status: Blocked}, nil
		}
	}
	if c.GetReceiptToken() != 0 {
		if status, err := c.applyReceipt(s); err != nil || status != Applied {
			return Result{Status: status}, err
		}
	}
	return r, a.change(s, c)
}

// applyReceipt stores or compares the command's receipt.
func (c *Command) applyReceipt(s State) (Status, error) {
	id, token := c.GetReceiptLease(), c.GetReceiptToken()
	switch _, owned := s.Lease(id); {
	case !owned:
		return NoLease, nil
	case c.GetCompareReceipt() && s.Receipt(id) == token:
		return SameReceipt, nil
	case c.GetCompareReceipt():
		return OtherReceipt, nil
	case s.Receipt(id) >= token: // the command is late
		return Applied, nil
	default:
		return Applied, s.SetReceipt(id, token)
	}
}

func (c *Command) checkLeases(s State) Status {
	for _, l := range c.GetGrants() {
		if _, taken := s.Lease(l.GetId()); taken {
			return Stale
		}
	}
	for _, l := range c.GetResizes() {
		// A shorter TTL would also end the other keys early.
		if info, ok := s.Lease(l.GetId()); !ok || info.Pinned || l.GetTtl() < info.TTL && info.Keys > 1 {
			return NotResizable
		}
	}
	return Applied
}

// passes reports whether no entry ahead of current blocks it. A nil current stands for a new entry.
func (a *Applier) passes(s State, c *Check, dir []byte, current *mvccpb.KeyValue) (bool, error) {
	before := int64(math.MaxInt64)
	if current != nil {
		before = current.CreateRevision
	}
	if a.visit == nil {
		a.visit = a.scan.visit
	}
	a.scan = scan{check: c, dir: dir, room: c.GetRoom(), passes: true}
	err := s.EachLeasedChild(dir, c.GetSince(), before, a.visit)
	return a.scan.passes, err
}

// scan evaluates a Check against the keys ahead in the queue.
type scan struct {
	check  *Check
	dir    []byte
	room   int64
	passes bool
}

func (s *scan) visit(kv *mvccpb.KeyValue) bool {
	if !queue.IsEntry(string(s.dir), kv) {
		return true
	}
	c := s.check
	s.passes = c.GetShared() || c.GetCapacity() > 0
	if s.passes {
		e := queue.EntryOf(kv)
		s.room -= int64(e.Permits)
		s.passes = (e.Mode == queue.Shared) == c.GetShared() && int64(e.Of) == c.GetCapacity() && s.room >= 0
	}
	return s.passes
}

func (a *Applier) change(s State, c *Command) error {
	for _, l := range c.GetGrants() {
		if err := s.Grant(l); err != nil {
			return err
		}
	}
	for _, l := range c.GetResizes() {
		if err := s.Resize(l); err != nil {
			return err
		}
	}
	if err := s.Write(a.writes.of(c.GetOps())); err != nil {
		return err
	}
	for _, id := range c.GetRevokes() {
		if info, ok := s.Lease(id); ok && !info.Pinned && info.Keys == 0 {
			if err := s.Revoke(id); err != nil {
				return err
			}
		}
	}
	return nil
}
