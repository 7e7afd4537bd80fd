package command

import (
	"cmp"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/lockjson"
)

// mode is how a place holds the lock, as people read it.
func mode(p *latchkeyv1.Place) string {
	if p.GetOf() > 0 {
		return fmt.Sprintf("%d of %d", p.Permits, p.Of)
	}
	if p.GetMode() == latchkeyv1.Mode_MODE_UNSPECIFIED {
		return ""
	}
	return strings.ToLower(p.Mode.String())
}

// who names the client of a queue entry, as well as the entry allows. An election's candidate has only its value, which
// counts if it is short and has no spaces, like a name or an address.
func who(p *latchkeyv1.Place) string {
	value := p.GetValue()
	if value != abbreviate(value) || strings.ContainsFunc(value, unicode.IsSpace) {
		value = ""
	}
	return cmp.Or(p.GetClientId(), p.GetHolderName(), value, string(p.GetKey()))
}

// metadataOf returns an entry's metadata or election value. It starts with the holder's name if who returns the client ID instead.
func metadataOf(p *latchkeyv1.Place) string {
	text := cmp.Or(p.GetMetadata(), p.GetValue())
	if p.GetClientId() != "" && p.GetHolderName() != "" {
		return strings.TrimSuffix("("+p.GetHolderName()+") "+text, " ")
	}
	return text
}

// timeHeld returns how long a holder has had its lock, or else the known bounds, or "".
func timeHeld(p *latchkeyv1.Place) string {
	least, most := p.GetHeldAtLeastMs(), p.GetWaitedMs()
	hasLeast := least >= time.Second.Milliseconds()
	switch {
	case p.HeldMs != nil:
		return wholeSeconds(p.GetHeldMs())
	case hasLeast && most > 0:
		return wholeSeconds(least) + ".." + wholeSeconds(max(least, most))
	case hasLeast:
		return ">" + wholeSeconds(least)
	case most > 0:
		return "<" + milliseconds(most)
	}
	return ""
}

// timeWaited returns how long a waiter has waited, or else a lower bound, or "".
func timeWaited(p *latchkeyv1.Place) string {
	if least := p.GetWaitedAtLeastMs(); least > 0 {
		return ">" + wholeSeconds(least)
	}
	return milliseconds(p.GetWaitedMs())
}

// timeAwaited returns the longest wait for a lock, or says that only standbys wait.
func timeAwaited(l *latchkeyv1.LockSummary) string {
	switch {
	case l.GetLongestWaitIsLowerBound():
		return ">" + wholeSeconds(l.GetLongestWaitMs())
	case l.LongestWaitMs != nil:
		return wholeSeconds(l.GetLongestWaitMs())
	case l.GetStandbys() > 0:
		return "standby"
	}
	return ""
}

// summary prints a lock of a list. The time held is that of the oldest holder.
func (p *printer) summary(l *latchkeyv1.LockSummary) {
	if p.json != nil {
		p.encode(lockjson.ListedOf(l))
		return
	}
	var names, metadata []string
	var token, held string
	addMetadata := func(h *latchkeyv1.Place) {
		if text := metadataOf(h); text != "" {
			metadata = append(metadata, abbreviate(text))
		}
	}
	for _, h := range l.Holders {
		names = append(names, who(h))
		token, held = fmt.Sprint(h.FencingToken), cmp.Or(held, timeHeld(h))
		addMetadata(h)
	}
	if more := int(l.HolderCount) - len(l.Holders); more > 0 {
		names = append(names, fmt.Sprintf("(+%d)", more))
	}
	if l.DelayedToken != 0 {
		names = append(names, strings.TrimSpace(who(l.FormerHolder)+" ("+delayKind(l.MinimumHold)+")"))
		token = fmt.Sprint(l.DelayedToken)
		addMetadata(l.FormerHolder)
	}
	// Metadata often has spaces, so it comes last, where it shifts no other column.
	p.row(l.LockKey, strings.Join(names, ","), token, l.Waiters, held, timeAwaited(l), strings.Join(metadata, ", "))
}

// listedMetadata is how many characters of a holder's metadata a list shows.
const listedMetadata = 60

func abbreviate(metadata string) string {
	if utf8.RuneCountInString(metadata) <= listedMetadata {
		return metadata
	}
	return fmt.Sprintf("%.*s...", listedMetadata, metadata)
}

// lock prints a lock with all its places.
func (p *printer) lock(l *latchkeyv1.Lock) {
	if p.json != nil {
		p.encode(lockjson.LockOf(l))
		return
	}
	p.columns("PLACE", "CLIENT", "TOKEN", "MODE", "FOR", "REMAINING", "METADATA")
	for _, h := range l.Holders {
		p.row("holder", who(h), h.FencingToken, mode(h), timeHeld(h), milliseconds(h.RemainingMs), metadataOf(h))
		if h.MinimumRemainingMs > 0 {
			p.row(delayKind(true), "", h.FencingToken, "", "", milliseconds(h.MinimumRemainingMs), "")
		}
	}
	if l.DelayedToken != 0 || l.DelayedMs != 0 {
		former := l.GetFormerHolder()
		p.row(delayKind(l.MinimumHold), who(former), l.DelayedToken, mode(former), "", milliseconds(l.DelayedMs), metadataOf(former))
	}
	for i, w := range l.Waiters {
		p.row(fmt.Sprint("waiter ", i+1), who(w), w.FencingToken, mode(w), timeWaited(w), "", metadataOf(w))
	}
}

func delayKind(minimum bool) string {
	if minimum {
		return "minimum hold"
	}
	return "lock delay"
}

func milliseconds(ms int64) string {
	if ms == 0 {
		return ""
	}
	if ms >= time.Minute.Milliseconds() {
		return wholeSeconds(ms)
	}
	return (time.Duration(ms) * time.Millisecond).Round(time.Second / 10).String()
}

func wholeSeconds(ms int64) string {
	return (time.Duration(ms) * time.Millisecond).Round(time.Second).String()
}

// event prints what has happened at a revision.
func (p *printer) event(name string, rev int64, e *latchkeyv1.LockEvent) {
	event := lockjson.EventOf(e, name, rev)
	if p.json != nil {
		p.encode(struct {
			lockjson.Event
			// Nested repeats the queue entry for scripts written against earlier releases.
			Nested lockjson.Place `json:"place"`
		}{event, event.Place})
		return
	}
	p.eventRow(rev, event.Event, event.FencingToken, who(e.Place), e.Reason)
}

// eventRow pads its columns, because a stream is flushed too often for the table to align them.
func (p *printer) eventRow(rev, kind, token, client, reason any) {
	p.columns(fmt.Sprintf("%-10v", rev), fmt.Sprintf("%-8v", kind), fmt.Sprintf("%-10v", token), fmt.Sprintf("%-32v", client), reason)
}
