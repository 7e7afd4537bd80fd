package node

import (
	"context"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/system"
)

// eventLogInterval is how often the event log reads the leaders of the data shards.
const eventLogInterval = time.Second

// outageReadings is the number of consecutive readings without a leader that count as an outage of a shard.
const outageReadings = 5

// leading is a shard's leader. node is 0 while there is none.
type leading struct{ node, term uint64 }

// eventLog logs cluster events as this node sees them: elections, joins, changes of users and roles, and alarms. If several
// changes happen between two readings, it logs only their net effect.
type eventLog struct {
	log *slog.Logger
	// state returns the system shard's state, and a channel that is closed when it changes.
	state func() (*system.State, <-chan struct{})
	// leader returns the system shard's leader, and a context that ends when it changes.
	leader func() (leading, context.Context)
	// data returns the nodes that lead the data shards, 0 for none, by shard.
	data func() map[uint64]uint64
	// leaderless returns the data shards without a known leader, local or not.
	leaderless func() []uint64
	self       uint64

	// The values of the last reading. Only run uses them.
	seen    *system.State
	led     leading
	leaders map[uint64]uint64
	// missed counts, by shard, the consecutive readings without a leader.
	missed map[uint64]int
}

// startEventLog logs the cluster's events until the node closes.
func (e *env) startEventLog(r routed) {
	events := &eventLog{
		log: e.log, self: r.cluster.MemberID(), state: r.cluster.Changes, leaderless: r.router.Leaderless,
		leader: func() (leading, context.Context) {
			l, until := r.cluster.Replica().LeaderUntil()
			return leading{r.cluster.NodeOf(l.ReplicaID), l.Term}, until
		},
		data: func() map[uint64]uint64 {
			all := r.cluster.State().Shards
			leaders := make(map[uint64]uint64, len(all))
			for id, d := range r.replicas.Serving() {
				leaders[id] = all[id].Replicas[d.Replica().Leader().ReplicaID]
			}
			return leaders
		},
	}
	running := lifetime.Start(events.run)
	e.shutdown.add(stopObservers, running.Stop)
}

func (l *eventLog) run(ctx context.Context) {
	t := time.NewTicker(eventLogInterval)
	defer t.Stop()
	for {
		state, changed := l.state()
		led, until := l.leader()
		l.logState(state)
		l.logLeader(led)
		replaced := until.Done()
		if until.Err() != nil {
			replaced = nil // a stopped replica reports no more changes
		}
		select {
		case <-changed:
		case <-replaced:
		case <-t.C:
			l.logData(l.data())
			l.logOutages(l.leaderless())
		case <-ctx.Done():
			state, _ = l.state()
			l.logState(state)
			return
		}
	}
}

// node returns the log attribute for a node. Alarms of node 0 apply to the whole cluster.
func (l *eventLog) node(id uint64) slog.Attr {
	if id == 0 {
		return slog.Group("node", slog.String("name", "all"))
	}
	return member.NodeAttr(l.seen.Nodes[id].Name, id)
}

func (l *eventLog) logLeader(led leading) {
	was := l.led
	l.led = led
	switch {
	case led == was:
	case led.node == 0 && was.node != 0:
		l.log.Warn("leader lost", l.node(was.node), slog.Uint64("term", led.term))
	case led.node != 0:
		l.log.Info("leader elected", l.node(led.node), slog.Uint64("term", led.term), slog.Bool("here", led.node == l.self))
	}
}

// logData logs changes of the data shards' leaders. It ignores a leader that is only briefly unknown.
func (l *eventLog) logData(leaders map[uint64]uint64) {
	was := l.leaders
	l.leaders = maps.Clone(was)
	if was == nil {
		l.leaders = leaders
		return
	}
	var changed []uint64
	here := 0
	for shard, node := range leaders {
		if node != 0 && node != was[shard] {
			changed = append(changed, shard)
			l.leaders[shard] = node
		}
		if node == l.self {
			here++
		}
	}
	if len(changed) > 0 {
		slices.Sort(changed)
		l.log.Info("data shard leaders changed", slog.Any("shards", changed), slog.Int("led_here", here))
	}
}

// logOutages logs the start and the end of each data shard's outage.
func (l *eventLog) logOutages(leaderless []uint64) {
	var began, ended []uint64
	missed := make(map[uint64]int, len(leaderless))
	for _, shard := range leaderless {
		missed[shard] = l.missed[shard] + 1
		if missed[shard] == outageReadings {
			began = append(began, shard)
		}
	}
	for _, shard := range slices.Sorted(maps.Keys(l.missed)) {
		if l.missed[shard] >= outageReadings && missed[shard] == 0 {
			ended = append(ended, shard)
		}
	}
	l.missed = missed
	if len(began) > 0 {
		l.log.Warn("data shards have no leader; see 'latchkey placement status'", slog.Any("shards", began))
	}
	if len(ended) > 0 {
		l.log.Info("data shards are available again", slog.Any("shards", ended))
	}
}

func (l *eventLog) logState(state *system.State) {
	was := l.seen
	l.seen = state
	if was == nil {
		was = &system.State{Nodes: state.Nodes, Removed: state.Removed, Auth: state.Auth} // log the alarms that are already raised
	}
	if state == was {
		return
	}
	if v := state.Cluster.Version; v > was.Cluster.Version && was.Cluster.Version > 0 {
		l.log.Info("cluster version raised", slog.Uint64("cluster_version", uint64(v)))
	}
	for _, n := range state.SortedNodes() {
		if before, known := was.Nodes[n.ID]; !known {
			l.log.Info("member added", l.node(n.ID), slog.Any("peer_urls", n.PeerURLs))
		} else if n.Leaving && !before.Leaving {
			l.log.Info("member is being removed", l.node(n.ID))
		}
		if n.DataDirID != "" && was.Nodes[n.ID].DataDirID == "" {
			l.log.Info("node joined", l.node(n.ID), slog.Any("peer_urls", n.PeerURLs))
		}
	}
	for id := range state.Removed {
		if _, known := was.Removed[id]; !known {
			l.log.Info("member removed", member.NodeAttr(was.Nodes[id].Name, id))
		}
	}
	for _, a := range state.Alarms {
		if !slices.Contains(was.Alarms, a) {
			l.log.Warn("alarm raised", slog.String("alarm", a.Type.String()), l.node(a.Member))
		}
	}
	for _, a := range was.Alarms {
		if !slices.Contains(state.Alarms, a) {
			l.log.Info("alarm cleared", slog.String("alarm", a.Type.String()), l.node(a.Member))
		}
	}
	if state.Auth.Enabled != was.Auth.Enabled || state.Auth.Revision != was.Auth.Revision {
		l.logUsers(was.Auth, state.Auth)
	}
}

func (l *eventLog) logUsers(was, now *auth.State) {
	if now.Enabled != was.Enabled {
		l.log.Info("auth switched", slog.Bool("on", now.Enabled))
	}
	tell(l.log, "user", was.Users, now.Users)
	tell(l.log, "role", was.Roles, now.Roles)
}

const authChanged = "auth changed"

// tell logs which records were added, removed or changed.
func tell[R any](log *slog.Logger, what string, was, now map[string]R) {
	for _, name := range slices.Sorted(maps.Keys(now)) {
		record, known := was[name]
		switch {
		case !known:
			log.Info(authChanged, slog.String(what, name), slog.String("change", "added"))
		case !reflect.DeepEqual(record, now[name]):
			log.Info(authChanged, slog.String(what, name), slog.String("change", "changed"))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(was)) {
		if _, left := now[name]; !left {
			log.Info(authChanged, slog.String(what, name), slog.String("change", "removed"))
		}
	}
}
