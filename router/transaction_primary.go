package router

// choosePrimary chooses the primary shard among the participants that may be written. The default is the first. It
// prefers one with only blind puts, which needs no Prepare, and among those one whose leader's node leads the fewest
// participants: Prepares on one node share fsyncs and messages, so omitting a lone one saves the most.
func (t *clientTxn) choosePrimary() {
	leads := make(map[uint64]int)
	for _, p := range t.participants {
		leads[p.d.leaderNode()]++
	}
	fewest := 0
	for _, p := range t.participants {
		if len(p.writes) == 0 {
			continue
		}
		if t.primary == nil {
			t.primary = p.d
		}
		if !t.r.PreparesLess() || len(p.reads) > 0 || p.blindPuts != len(p.writes) {
			continue
		}
		if n := leads[p.d.leaderNode()]; !t.unprepared || n < fewest {
			t.primary, t.unprepared, fewest = p.d, true, n
		}
	}
}
