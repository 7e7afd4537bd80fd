package lock

import (
	"time"

	"github.com/latchkey-db/latchkey/router"
)

// progressInterval is the longest silence of a watch. Progress messages keep proxies from closing the
// stream, and give the client a revision to resume from that compaction has not passed.
const progressInterval = 5 * time.Second

// progress sends the messages of a watch.
type progress struct {
	watchers router.Watchers
	emit     func(rev int64, events []Event) error
	// rev is a revision up to which all events have been sent, and sent the time of the last message.
	rev  int64
	sent time.Time
	// pending is set while the watchers are still determining their progress.
	pending bool
}

func (p *progress) send(rev int64, events []Event) error {
	p.rev, p.sent = max(p.rev, rev), time.Now()
	return p.emit(p.rev, events)
}

// report sends a progress message if one is due, and returns the time until the next. All polled events
// must have been sent.
func (p *progress) report() (next time.Duration, err error) {
	rev, due := p.rev, time.Since(p.sent) >= progressInterval
	if due || p.pending {
		reached, ok, later := p.watchers.Progress()
		p.pending = later
		if ok {
			rev = reached
		}
	}
	if due || rev > p.rev {
		err = p.send(rev, nil)
	}
	return progressInterval - time.Since(p.sent), err
}
