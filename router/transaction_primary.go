package router

// choosePrimary chooses the home among the participants that may be written: the first, unless some need not be
// prepared. Of these it is the first whose leader's node leads the fewest participants: the Prepares of shards
// that one node leads share fsyncs and messages, so that leaving one out saves most where it would be alone.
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
