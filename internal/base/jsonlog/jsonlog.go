// Package jsonlog writes JSON logs that load into a store with a schema, such as Elasticsearch or BigQuery.
//
// A key has the same type in every record, whatever a caller passes. It is a text unless schema.go lists it. A value
// that does not fit its key's type appears as a text under the key with the suffix "_text". Keys consist of lower-case
// letters, digits and underscores, and no record has one twice.
package jsonlog

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"
)

// NewHandler is slog.NewJSONHandler with the package's rules. The options' ReplaceAttr must keep the types of values.
func NewHandler(w io.Writer, o *slog.HandlerOptions) slog.Handler {
	return &handler{next: slog.NewJSONHandler(w, o)}
}

// handler is immutable.
type handler struct {
	next slog.Handler
	// attrs are those of WithAttrs. They stay here, because a record may replace one.
	attrs []slog.Attr
	// prefix has the names of the open groups.
	prefix string
}

// Enabled reports whether records of the level are written.
func (h *handler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.next.Enabled(ctx, level)
}

// WithAttrs returns a handler that adds attributes to every record.
func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &handler{next: h.next, attrs: add(slices.Clone(h.attrs), h.prefix, attrs...), prefix: h.prefix}
}

// WithGroup returns a handler that puts the name before all later keys.
func (h *handler) WithGroup(name string) slog.Handler {
	return &handler{next: h.next, attrs: h.attrs, prefix: within(h.prefix, name)}
}

// Handle writes a record.
func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	attrs := slices.Clone(h.attrs)
	r.Attrs(func(a slog.Attr) bool {
		attrs = add(attrs, h.prefix, a)
		return true
	})
	// BigQuery's timestamps have at most six decimals.
	conforming := slog.NewRecord(r.Time.Truncate(time.Microsecond), r.Level, r.Message, r.PC)
	conforming.AddAttrs(attrs...)
	return h.next.Handle(ctx, conforming)
}

// add appends attributes in their conforming form. Each replaces an earlier one with its key.
func add(all []slog.Attr, prefix string, attrs ...slog.Attr) []slog.Attr {
	for _, a := range attrs {
		key, v := plainKey(prefix+a.Key), a.Value.Resolve()
		switch {
		case v.Kind() == slog.KindAny && v.Any() == nil:
			continue
		case v.Kind() == slog.KindGroup && kinds[key] != object:
			all = add(all, within(prefix, a.Key), v.Group()...)
			continue
		case v.Kind() == slog.KindGroup:
			v = slog.GroupValue(add(nil, "", v.Group()...)...)
		default:
			if converted, fits := kinds[key].convert(v); fits {
				v = converted
			} else {
				key, v = key+"_text", slog.StringValue(textOf(v))
			}
		}
		all = slices.DeleteFunc(all, func(earlier slog.Attr) bool { return earlier.Key == key })
		all = append(all, slog.Attr{Key: key, Value: v})
	}
	return all
}

// within returns the prefix of the keys in a group.
func within(prefix, group string) string {
	if group == "" {
		return prefix
	}
	return prefix + group + "_"
}

// plainKey returns a key that is a valid column name, and is not one of the record's own.
func plainKey(key string) string {
	key = strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' || '0' <= r && r <= '9' {
			return r
		}
		return '_'
	}, strings.ToLower(key))
	if key == "" || key[0] < 'a' || key == slog.TimeKey || key == slog.LevelKey || key == slog.MessageKey {
		return "attr_" + key
	}
	return key
}
