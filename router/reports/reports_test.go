package reports

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/cpu"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

func receive(t *testing.T, b *Board, node uint64, shards ...*ShardReport) {
	t.Helper()
	encoded, err := proto.Marshal(&Report{Node: node, Shards: shards})
	if err == nil {
		err = b.Receive(encoded)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestTheNewestReportOfTheHighestTermWins(t *testing.T) {
	var b Board
	receive(t, &b, 1, &ShardReport{Id: 2, Term: 3, Applied: 50, Keys: 1})
	receive(t, &b, 2, &ShardReport{Id: 2, Term: 4, Applied: 40, Keys: 2})
	receive(t, &b, 1, &ShardReport{Id: 2, Term: 3, Applied: 60, Keys: 3}) // a deposed leader
	receive(t, &b, 2, &ShardReport{Id: 2, Term: 4, Applied: 39, Keys: 4}) // a delayed report
	if s, _ := b.Shard(2); s.Node != 2 || s.Keys != 2 || !s.Fresh() {
		t.Errorf("got %+v, want the first report of node 2", s)
	}
	receive(t, &b, 2)
	if s, ok := b.Shard(2); !ok || s.Keys != 2 || s.Fresh() {
		t.Errorf("after the leader resigned: got %+v, want its figures, not fresh", s)
	}
}

func TestReportsAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Board
		receive(t, &b, 1, &ShardReport{Id: 2, Term: 1}, &ShardReport{Id: 3, Term: 1})
		if !b.Up(1) || b.Up(2) {
			t.Error("only node 1 has reported")
		}
		state := &system.State{Shards: map[uint64]system.ShardRecord{3: {ID: 3}}}
		time.Sleep(freshFor)
		b.prune(state)
		if s, ok := b.Shard(2); !ok || s.Fresh() || b.Up(1) {
			t.Errorf("got %+v, want a stale report", s)
		}
		time.Sleep(keepRetired)
		b.prune(state)
		_, retired := b.Shard(2)
		if _, active := b.Shard(3); retired || !active {
			t.Errorf("kept the retired shard: %t; kept the active shard: %t", retired, active)
		}
	})
}

func TestMalformedReportsAreRejected(t *testing.T) {
	tooMany, _ := proto.Marshal(&Report{Node: 1, Shards: make([]*ShardReport, maxShards+1)})
	for _, encoded := range [][]byte{{0xff}, nil, tooMany, make([]byte, maxReportBytes+1)} {
		if new(Board).Receive(encoded) == nil {
			t.Errorf("accepted a report of %d bytes", len(encoded))
		}
	}
}

func TestHealthy(t *testing.T) {
	s := Shard{Node: 1, Applied: 9000, Followers: []Follower{{2, 8990, true}, {3, 100, true}, {4, 9000, false}}}
	for node, want := range map[uint64]bool{1: true, 2: true, 3: false, 4: false, 5: false} {
		if s.Healthy(node) != want {
			t.Errorf("node %d: want healthy = %t", node, want)
		}
	}
}

func TestRatesCoverTheLastTenSeconds(t *testing.T) {
	var m meter
	at := func(second int) reading { // writes stop after 20 seconds
		writes := 100 * int64(min(second, 20))
		waits := raft.Waits{Commands: writes, Total: time.Hour + time.Duration(writes)*time.Millisecond}
		return reading{time.Unix(int64(second), 0), writes, 3 * int64(second), time.Duration(second) * time.Second / 2, waits}
	}
	for second := range 25 {
		m.add(map[uint64]reading{2: at(second)})
	}
	if got, want := m.rates(2, at(25)), (rates{writes: 50, reads: 3, busy: 0.5, latency: time.Millisecond}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	m.add(map[uint64]reading{2: at(30)})
	if got := m.rates(2, at(30)); got.latency != 0 {
		t.Errorf("an idle shard has a latency of %v", got.latency)
	}
	m.add(map[uint64]reading{3: {at: time.Unix(31, 0)}})
	if got := m.rates(3, reading{at: time.Unix(31, 1000), writes: 2}); got.writes != 2 {
		t.Errorf("two writes to a new shard count as %v per second", got.writes)
	}
	if _, kept := m.readings[2]; kept {
		t.Error("the readings of a retired shard are kept")
	}
}

func TestCPUCoversTheLastTenSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Board
		var used atomic.Int64
		used.Store(int64(time.Hour))
		r := Start(Config{
			Self: 1, Board: &b, State: func() *system.State { return new(system.State) },
			Replicas: func() map[uint64]*shard.Data { return nil },
			CPU: func() cpu.Reading {
				return cpu.Reading{Used: time.Duration(used.Add(int64(Interval / 4))), Cores: 0.5}
			},
		})
		check := func(when string, want CPU) {
			t.Helper()
			synctest.Wait()
			if got := b.CPU(1); got != want {
				t.Errorf("%s: got %+v, want %+v", when, got, want)
			}
		}
		check("after one reading", CPU{})
		used.Add(int64(time.Minute))
		time.Sleep(rateWindow + Interval)
		check("after a burst", CPU{Used: 0.25, Limit: 0.5})
		r.Close()
		time.Sleep(freshFor)
		check("after the last report", CPU{})
		receive(t, &b, 1)
		check("after a report without CPU", CPU{})
	})
}
