// Package lockjson defines the JSON form of the lock API's responses. The HTTP API and the --json output of the
// command line share it. tools/jsongen generates the types and their conversions, which call the functions in this file.
package lockjson

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// finish adds the holders' remaining times, even if they are 0. No other queue entry has one.
func (l *Lock) finish(m *latchkeyv1.Lock) {
	for i, holder := range m.GetHolders() {
		l.Holders[i].RemainingMs = &holder.RemainingMs
	}
}

// finish adds the waiting time, even if it is 0, unless the caller may not read the lock.
func (w *Waiting) finish(m *latchkeyv1.WaitingClient) {
	if w.LockKey != "" {
		w.WaitedMs = &m.WaitedMs
	}
}

// sessionName formats a session ID in hexadecimal, as etcdctl prints a lease ID.
func sessionName(id int64) string { return strconv.FormatInt(id, 16) }

// enumName returns the name of an enum's value in lower case, or "" for the unspecified value.
func enumName[Enum interface {
	~int32
	fmt.Stringer
}](value Enum) string {
	if value == 0 {
		return ""
	}
	return strings.ToLower(value.String())
}

func textOf(text []byte) string { return strings.ToValidUTF8(string(text), "\uFFFD") }

func base64Of(data []byte) string { return base64.StdEncoding.EncodeToString(data) }

// listOf converts messages. The result is never nil, so it encodes as an array.
func listOf[Message, Body any](messages []*Message, convert func(*Message) Body) []Body {
	bodies := make([]Body, len(messages))
	for i, m := range messages {
		bodies[i] = convert(m)
	}
	return bodies
}

// optionalOf converts a message, unless it is nil.
func optionalOf[Message, Body any](m *Message, convert func(*Message) Body) *Body {
	if m == nil {
		return nil
	}
	return new(convert(m))
}
