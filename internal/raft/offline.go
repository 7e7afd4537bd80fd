package raft

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/lni/dragonboat/v4/raftpb"
	sm "github.com/lni/dragonboat/v4/statemachine"
	raftvfs "github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft/raftid"
	"github.com/latchkey-db/latchkey/internal/raft/raftlog"
)

// A shard that has permanently lost its quorum cannot elect a leader, so its state is rebuilt offline. Recovery picks
// the surviving replica with the newest log, by last term and index as in an election. That log has every committed
// entry that any survivor has. All of it is applied with the normal apply code, because a replica may hold acknowledged
// writes without knowing that they are committed. Writes with an unknown outcome therefore take effect too.

// errNotLoaded is returned for a replica whose newest state is a snapshot that it has not loaded.
var errNotLoaded = errors.New("a received Raft snapshot has not been loaded: start the node, stop it when it waits for a quorum, and retry")

// StoppedLog is a read-only view of a stopped host's log.
type StoppedLog struct {
	log     *raftlog.Log
	salvage bool
}

// OpenStoppedLog opens the log in a stopped host's directory. If salvage is set, it accepts a damaged log, and
// OpenOffline accepts a log that does not match the state.
func OpenStoppedLog(fs raftvfs.FS, dir string, salvage bool) (*StoppedLog, error) {
	log, err := raftlog.Open(raftlog.Options{FS: fs, Dir: fs.PathJoin(dir, logDir), ReadOnly: true, Salvage: salvage})
	if err != nil {
		return nil, err
	}
	return &StoppedLog{log, salvage}, nil
}

// Damaged reports whether the log is damaged. The result of Replicas may then be incomplete.
func (l *StoppedLog) Damaged() bool { return l.log.Damage() != nil }

// Replicas returns the IDs of the log's replicas by shard ID. A node has at most one replica of a shard.
func (l *StoppedLog) Replicas() (map[uint64]uint64, error) {
	infos, err := l.log.ListNodeInfo()
	if err != nil {
		return nil, err
	}
	replicas := make(map[uint64]uint64, len(infos))
	for _, info := range infos {
		replicas[info.ShardID] = raftid.Replica(info.ReplicaID)
	}
	return replicas, nil
}

// Close closes the files.
func (l *StoppedLog) Close() error { return l.log.Close() }

// Position identifies an entry in a shard's log.
type Position struct{ Term, Index uint64 }

// Before reports whether a log that ends at p is less up to date, by Raft's rule, than one that ends at q.
func (p Position) Before(q Position) bool {
	return p.Term < q.Term || p.Term == q.Term && p.Index < q.Index
}

// Offline is a replica that no host runs.
type Offline struct {
	replica *Replica
	state   *stateMachine
	log     *raftlog.Log
	report  func(shardID, done, total uint64) error
	end     logEnd
	// last is the position of the log's last entry. applied is the state's progress before the replay.
	last    Position
	applied progress
	// begun says that Apply has started a new term.
	begun bool
	// damage is the log damage or mismatch that salvage mode tolerated, or nil.
	damage error
}

// OfflineState is the state of a stopped node, which must be a copy if the original is to be kept.
type OfflineState struct {
	DB *pebble.DB
	// FS is the file system of DB, and TempDir a directory there for temporary files.
	FS      vfs.FS
	TempDir string
	// Applied is called after each part of a log is applied. An error from it ends the replay.
	Applied func(shardID, done, total uint64) error
}

// OpenOffline opens a replica. An error wraps ErrDisagree if its state and its log do not match.
func OpenOffline(state OfflineState, log *StoppedLog, shardID, replicaID uint64) (*Offline, error) {
	o, db := &Offline{log: log.log, report: state.Applied, damage: log.log.Damage()}, state.DB
	o.replica = &Replica{
		shardID: shardID, replicaID: replicaID, prefix: Prefix(shardID, replicaID),
		host: &Host{cfg: HostConfig{StateFS: state.FS, TempDir: state.TempDir}},
		log:  slog.New(slog.DiscardHandler), observer: unobserved{}, changed: make(chan struct{}),
	}
	o.state = &stateMachine{r: o.replica, db: db}
	var err error
	if o.applied, err = readProgress(db, o.replica.prefix); err != nil {
		return nil, err
	}
	if o.end, err = readLogEnd(log.log, shardID, replicaID); err != nil {
		return nil, err
	}
	loaded, err := checkConsistent(o.end, o.applied)
	if err == nil && !loaded {
		err = errNotLoaded
	}
	if err != nil && !log.salvage {
		return nil, err
	}
	o.damage = cmp.Or(o.damage, err)
	if o.damage != nil {
		o.salvage()
	}
	o.last = Position{Term: o.end.snapshot.Term, Index: o.end.snapshot.Index}
	if o.end.last > o.end.snapshot.Index {
		last, err := o.read(o.end.last)
		if err != nil {
			return nil, err
		}
		o.last = Position{Term: last[0].Term, Index: o.end.last}
	}
	return o, nil
}

// salvage reduces the log to the entries that follow the state without a gap.
func (o *Offline) salvage() {
	ss := &o.end.snapshot
	if ss.OnDiskIndex > o.applied.index || ss.Index < o.applied.index {
		ss.Index, ss.Term = o.applied.index, o.applied.term
	}
	o.end.last = o.log.Contiguous(o.replica.shardID, o.replica.replicaID, ss.Index)
	if o.end.last > ss.Index {
		// Discard the remaining entries if they are unreadable or from a term before the state's. In the second case a later
		// leader overwrote them, and the replacements are lost.
		if next, err := o.read(ss.Index + 1); err != nil || next[0].Term < ss.Term {
			o.end.last = ss.Index
		}
	}
}

// Damage returns the log damage or mismatch that salvage mode tolerated, or nil. A damaged replica may lack entries
// that it has acknowledged, and the result of Voters may be incomplete.
func (o *Offline) Damage() error { return o.damage }

// Replica returns a Replica for the shard's state machine to refer to. It never leads and has no peers.
func (o *Offline) Replica() *Replica { return o.replica }

// Last returns the position of the log's last entry.
func (o *Offline) Last() Position { return o.last }

// Behind returns how many entries of the log the state had not applied when it was opened.
func (o *Offline) Behind() uint64 { return o.last.Index - min(o.applied.index, o.last.Index) }

// replayBytes is about how many bytes of entries are read at a time.
const replayBytes = 4 << 20

// read returns some of the log's entries from an index on, one at least.
func (o *Offline) read(index uint64) ([]raftpb.Entry, error) {
	entries, _, err := o.log.IterateEntries(nil, 0, o.replica.shardID, o.replica.replicaID, index, o.end.last+1, replayBytes)
	if err == nil && len(entries) == 0 {
		err = fmt.Errorf("%w: the log ends at %d and lacks entry %d: %s", ErrDisagree, o.end.last, index, remedy)
	}
	return entries, err
}

// Replay applies to the state all entries of the log that it lacks.
func (o *Offline) Replay(m Machine) error {
	o.replica.machine = m
	if _, err := o.state.Open(nil); err != nil {
		return err
	}
	// The state includes every command up to the snapshot's index (checkConsistent), and earlier entries may be gone.
	start := max(o.applied.index, o.end.snapshot.Index)
	for index := start + 1; index <= o.end.last; {
		entries, err := o.read(index)
		if err != nil {
			return err
		}
		var updates []sm.Entry
		for _, e := range entries {
			if !e.IsUpdateEntry() {
				continue // a membership change or Raft's no-op
			}
			cmd, err := proposed(e)
			if err != nil {
				return err
			}
			updates = append(updates, sm.Entry{Index: e.Index, Cmd: cmd})
		}
		if len(updates) > 0 {
			if _, err := o.state.Update(updates); err != nil {
				return err
			}
		}
		index += uint64(len(entries))
		if err := o.report(o.replica.shardID, index-1-start, o.end.last-start); err != nil {
			return err
		}
	}
	return nil
}

// encodedPlain is dragonboat's header byte for a proposal without compression or other additions. Hosts enable neither.
const encodedPlain = 0

// proposed returns an entry's payload without dragonboat's header byte.
func proposed(e raftpb.Entry) ([]byte, error) {
	if e.Type != raftpb.EncodedEntry || len(e.Cmd) == 0 || e.Cmd[0] != encodedPlain {
		return nil, fmt.Errorf("entry %d of type %v: %w", e.Index, e.Type, keys.ErrNewer)
	}
	return e.Cmd[1:], nil
}

// Apply applies a command after the replayed log, as if this replica had led the shard alone in a later term.
func (o *Offline) Apply(kind Kind, payload []byte) error {
	p := o.state.progress
	next := sm.Entry{Index: max(p.index, o.end.last) + 1}
	if !o.begun {
		next.Cmd = appendBegin(next.Cmd, max(p.term, o.last.Term)+1)
		if _, err := o.state.Update([]sm.Entry{next}); err != nil {
			return err
		}
		o.begun = true
		p, next.Index = o.state.progress, next.Index+1
	}
	next.Cmd = appendBatchHeader(nil, batchHeader{term: p.term, number: p.number + 1, count: 1})
	next.Cmd = appendCommand(next.Cmd, Command{Kind: kind, Payload: payload}, false)
	_, err := o.state.Update([]sm.Entry{next})
	return err
}

// Voters returns the shard's voters after all membership changes in the log, committed or not.
func (o *Offline) Voters() (map[uint64]bool, error) {
	voters, changed := make(map[uint64]bool), o.end.snapshot.Membership.ConfigChangeId
	for id := range o.end.snapshot.Membership.Addresses {
		voters[id] = true
	}
	for index := o.end.snapshot.Index + 1; index <= o.end.last; {
		entries, err := o.read(index)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if !e.IsConfigChange() {
				continue
			}
			var c raftpb.ConfigChange
			if err := c.Unmarshal(e.Cmd); err != nil {
				return nil, fmt.Errorf("entry %d: %w", e.Index, err)
			}
			// A change against an outdated membership version has no effect.
			if c.Initialize || c.ConfigChangeId == changed {
				voters[c.ReplicaID], changed = c.Type == raftpb.AddNode, e.Index
			}
		}
		index += uint64(len(entries))
	}
	maps.DeleteFunc(voters, func(_ uint64, votes bool) bool { return !votes })
	return byReplica(voters), nil
}
