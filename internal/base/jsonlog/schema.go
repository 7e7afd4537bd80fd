package jsonlog

import (
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"time"
)

// kind is the JSON type of a key.
type kind int

const (
	text kind = iota
	// integer includes durations, in nanoseconds.
	integer
	boolean
	textList
	integerList
	// object has attributes of its own, which follow the same rules.
	object
)

// kinds has every key that is not a text. A released key must keep its kind, because stores keep their schemas.
var kinds = byKey(map[kind]string{
	text: ``, // all other keys
	integer: `at backup_revision budget_limit bytes cluster_version compacted connections factor fencing_token free_bytes
		from_version history_bytes led_here log_bytes max needed_bytes next_shard nodes offset omitted quota_bytes refused
		replica reserve_bytes revision shard shard_count size_bytes snapshot_bytes spans streams successor_revision
		supported term token ttl_seconds unexamined used waiters waiting writes written_bytes
		after duration fsync_latency grace held held_at_least held_at_most pause remaining round_trip silent took wait`,
	boolean: `being_removed discards_old_data here learner log_only needs_snapshot on`,
	textList: `addresses awaited changed_nodes clients hashes heaviest options peer_urls peers reasons refused_peers
		registered_peer_urls unreached voters`,
	integerList: `paused_shards shards sources targets`,
	object:      `node`,
})

func byKey(keys map[kind]string) map[string]kind {
	all := make(map[string]kind)
	for k, names := range keys {
		for name := range strings.FieldsSeq(names) {
			all[name] = k
		}
	}
	return all
}

// maxExact is the largest integer that survives a reader with only floating-point numbers, such as JavaScript.
const maxExact = 1<<53 - 1

// convert returns a value in the form of a kind other than object, or false if it has no such form.
func (k kind) convert(v slog.Value) (slog.Value, bool) {
	switch k {
	case text:
		return slog.StringValue(textOf(v)), true
	case integer:
		n, ok := exactInteger(reflect.ValueOf(v.Any()))
		return slog.Int64Value(n), ok
	case boolean:
		return v, v.Kind() == slog.KindBool
	case textList:
		return listOf(v, func(e reflect.Value) (string, bool) { return fmt.Sprint(e.Interface()), true })
	case integerList:
		return listOf(v, exactInteger)
	case object:
	}
	return v, false
}

func textOf(v slog.Value) string {
	if v.Kind() == slog.KindTime {
		return v.Time().Format(time.RFC3339)
	}
	return v.String()
}

func exactInteger(v reflect.Value) (int64, bool) {
	switch {
	case v.CanInt():
		return v.Int(), -maxExact <= v.Int() && v.Int() <= maxExact
	case v.CanUint():
		return int64(v.Uint()), v.Uint() <= maxExact //nolint:gosec // the caller uses it only if it is in range
	}
	return 0, false
}

// listOf converts each element of a slice. The list is never nil, which JSON would show as null.
func listOf[E any](v slog.Value, convert func(reflect.Value) (E, bool)) (slog.Value, bool) {
	slice := reflect.ValueOf(v.Any())
	if slice.Kind() != reflect.Slice {
		return v, false
	}
	list := make([]E, slice.Len())
	for i := range list {
		var ok bool
		if list[i], ok = convert(slice.Index(i)); !ok {
			return v, false
		}
	}
	return slog.AnyValue(list), true
}
