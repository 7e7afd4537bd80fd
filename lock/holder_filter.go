package lock

import (
	"bytes"
	"slices"
	"strings"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// holderFilter selects the queues that have a holder or former holder whose client ID, name or metadata contains a text.
type holderFilter struct {
	text string
	// plain is the longest part of text that a JSON string has either literally or with a \u escape.
	plain []byte
}

// newHolderFilter returns nil for an empty text.
func newHolderFilter(text string) *holderFilter {
	if text == "" {
		return nil
	}
	f := &holderFilter{text: text}
	// These have short escapes, except for RuneError, which replaces invalid UTF-8.
	for part := range strings.FieldsFuncSeq(text, func(c rune) bool { return c < ' ' || c == '"' || c == '\\' || c == '/' || c == utf8.RuneError }) {
		if len(part) > len(f.plain) {
			f.plain = []byte(part)
		}
	}
	return f
}

// matches checks a queue, whose entries are in queue order. It decodes them only if their values may contain the text.
func (f *holderFilter) matches(kvs []*mvccpb.KeyValue) bool {
	mayContain := func(kv *mvccpb.KeyValue) bool {
		return bytes.Contains(kv.Value, f.plain) || bytes.Contains(kv.Value, []byte(`\u`))
	}
	if !slices.ContainsFunc(kvs, mayContain) {
		return false
	}
	q := standings(kvs)
	return slices.ContainsFunc(q.Holders(), f.matchesHolder) || q.Former != nil && f.matchesHolder(*q.Former)
}

func (f *holderFilter) matchesHolder(holder Standing) bool {
	return strings.Contains(holder.Client, f.text) || strings.Contains(string(holder.HolderName), f.text) || strings.Contains(holder.Metadata, f.text)
}
