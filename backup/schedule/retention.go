package schedule

const (
	secondsPerDay = 24 * 60 * 60
	// epochWeekday is the number of days from a Monday to 1970-01-01.
	epochWeekday = 3
)

// retention selects the backups to keep. It counts the periods that have a backup and never reads the clock, so
// neither an outage nor a clock jump expires the history.
type retention struct {
	// recent is the unused part of Config.Keep.
	recent      int
	days, weeks periods
}

func newRetention(c Config) *retention {
	return &retention{c.Keep, periods{c.KeepDaily, make(map[int64]bool)}, periods{c.KeepWeekly, make(map[int64]bool)}}
}

// keeps takes the start of each backup in Unix seconds, newest data first.
func (r *retention) keeps(started int64) bool {
	day := started / secondsPerDay
	daily, weekly := r.days.claim(day), r.weeks.claim((day+epochWeekday)/7)
	r.recent--
	return r.recent >= 0 || daily || weekly
}

// periods is a bounded set of days or weeks.
type periods struct {
	limit   int
	claimed map[int64]bool
}

// claim adds a period, unless it is present or the set is full.
func (p periods) claim(period int64) bool {
	if p.claimed[period] || len(p.claimed) >= p.limit {
		return false
	}
	p.claimed[period] = true
	return true
}
