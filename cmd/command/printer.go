package command

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/lockjson"
)

// printer prints tables, or JSON.
type printer struct {
	table *tabwriter.Writer
	json  *json.Encoder
	err   error
}

func newPrinter(out io.Writer, asJSON bool) *printer {
	p := &printer{table: tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)}
	if asJSON {
		p.json = json.NewEncoder(out)
	}
	return p
}

// flush prints what waits, and returns the first error.
func (p *printer) flush() error {
	p.note(p.table.Flush())
	return p.err
}

// columns prints the head of a table.
func (p *printer) columns(names ...any) {
	if p.json == nil {
		p.row(names...)
	}
}

func (p *printer) row(fields ...any) {
	text := make([]string, len(fields))
	for i, f := range fields {
		text[i] = escape(fmt.Sprint(f))
		if text[i] == "" {
			text[i] = "-"
		}
	}
	_, err := fmt.Fprintln(p.table, strings.Join(text, "\t"))
	p.note(err)
}

// encodeMessage prints a gRPC response as JSON, with all its fields.
func (p *printer) encodeMessage(m proto.Message) {
	text, err := protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Marshal(m)
	p.note(err)
	p.encode(json.RawMessage(text))
}

// note keeps the first error.
func (p *printer) note(err error) {
	if p.err == nil {
		p.err = err
	}
}

// escape replaces control characters and invalid UTF-8 with Go escape sequences, so that user text
// cannot forge a row or control the terminal.
func escape(text string) string {
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		char := text[:size]
		if r == utf8.RuneError || !strconv.IsGraphic(r) {
			char = strings.Trim(strconv.Quote(char), `"`)
		}
		b.WriteString(char)
		text = text[size:]
	}
	return b.String()
}

// mode is how a place holds the lock, as people read it.
func mode(p *latchkeyv1.Place) string {
	if p.Of > 0 {
		return fmt.Sprintf("%d of %d", p.Permits, p.Of)
	}
	if p.Mode == latchkeyv1.Mode_MODE_UNSPECIFIED {
		return ""
	}
	return strings.ToLower(p.Mode.String())
}

// who names the client of a queue entry, as well as the entry allows.
func who(p *latchkeyv1.Place) string {
	return cmp.Or(p.GetClientId(), p.GetHolderName(), string(p.GetKey()))
}

// metadataOf returns an entry's metadata or election value. It starts with the holder's name if who returns the client ID instead.
func metadataOf(p *latchkeyv1.Place) string {
	text := cmp.Or(p.GetMetadata(), p.GetValue())
	if p.GetClientId() != "" && p.GetHolderName() != "" {
		return strings.TrimSuffix("("+p.GetHolderName()+") "+text, " ")
	}
	return text
}

// timeHeld returns how long a holder has had its lock, or else an upper bound, or "".
func timeHeld(p *latchkeyv1.Place) string {
	switch {
	case p.HeldMs != nil:
		return (time.Duration(p.GetHeldMs()) * time.Millisecond).Round(time.Second).String()
	case p.GetWaitedMs() > 0:
		return "<" + milliseconds(p.GetWaitedMs())
	}
	return ""
}

// summary prints a lock of a list.
func (p *printer) summary(l *latchkeyv1.LockSummary) {
	if p.json != nil {
		p.encode(lockjson.ListedOf(l))
		return
	}
	var names, metadata []string
	token := ""
	for _, h := range l.Holders {
		names = append(names, who(h))
		token = fmt.Sprint(h.FencingToken)
		if text := metadataOf(h); text != "" {
			metadata = append(metadata, abbreviate(text))
		}
	}
	if more := int(l.HolderCount) - len(l.Holders); more > 0 {
		names = append(names, fmt.Sprintf("(+%d)", more))
	}
	if l.DelayedToken != 0 {
		names, token = append(names, "("+delayKind(l.MinimumHold)+")"), fmt.Sprint(l.DelayedToken)
	}
	// Metadata often has spaces, so it comes last, where it shifts no other column.
	p.row(l.LockKey, strings.Join(names, ","), token, l.Waiters, strings.Join(metadata, ", "))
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
		p.row(delayKind(l.MinimumHold), "", l.DelayedToken, "", "", milliseconds(l.DelayedMs), "")
	}
	for i, w := range l.Waiters {
		p.row(fmt.Sprint("waiter ", i+1), who(w), w.FencingToken, mode(w), milliseconds(w.WaitedMs), "", metadataOf(w))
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
	return (time.Duration(ms) * time.Millisecond).Round(time.Second / 10).String()
}

func (p *printer) encode(v any) { p.note(p.json.Encode(v)) }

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
