package member

import (
	"context"
	"log/slog"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
)

// LogNames adds the members' names to log records, because the lower layers know only IDs. Its zero value knows no names yet.
//
// The attribute "node", an ID in hexadecimal, becomes a group with the name and the ID. Attributes for a "shard" and a
// "replica" get that group too. In the texts of mentioningKeys, a name in parentheses follows each ID.
type LogNames struct {
	roster atomic.Pointer[Roster]
}

// mentioningKeys are the attributes whose texts can have the IDs of nodes, Raft hosts or replicas.
var mentioningKeys = []string{"corrupt", "error", "from", "hashes", "reason", "replaces", "source", "text", "via"}

// mention matches a Raft host's ID, a node's ID, and dragonboat's forms of a replica: [SHARD:REPLICA] and nREPLICA.
var mention = regexp.MustCompile(`\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\b[0-9a-f]{8,16}\b|\[\d{5}:\d{5}\]|\bn\d{5}\b`)

// Use sets the source of the names. It is safe while others log.
func (n *LogNames) Use(r *Roster) { n.roster.Store(r) }

// Logger returns a logger that adds the names and writes to log.
func (n *LogNames) Logger(log *slog.Logger) *slog.Logger {
	return slog.New(&namingHandler{names: n, next: log.Handler()})
}

// name returns a node's name, or "" if it is unknown.
func (n *LogNames) name(node uint64) string {
	if r := n.roster.Load(); r != nil {
		return r.knownName(node)
	}
	return ""
}

// NodeAttr returns the log attribute for a node. The name may be empty.
func NodeAttr(name string, node uint64) slog.Attr {
	id := slog.String("id", strconv.FormatUint(node, 16))
	if name == "" {
		return slog.GroupAttrs("node", id)
	}
	return slog.GroupAttrs("node", slog.String("name", name), id)
}

// named returns a copy of attributes with the names.
func (n *LogNames) named(attrs []slog.Attr) []slog.Attr {
	attrs = slices.Clone(attrs)
	var shard, replica uint64
	for i, a := range attrs {
		switch kind := a.Value.Kind(); {
		case a.Key == "node" && kind == slog.KindString:
			if node, err := strconv.ParseUint(a.Value.String(), 16, 64); err == nil {
				attrs[i] = NodeAttr(n.name(node), node)
			}
		case a.Key == "shard" && kind == slog.KindUint64:
			shard = a.Value.Uint64()
		case a.Key == "replica" && kind == slog.KindUint64:
			replica = a.Value.Uint64()
		case slices.Contains(mentioningKeys, a.Key):
			attrs[i].Value = n.namedValue(a.Value)
		}
	}
	if r := n.roster.Load(); r != nil && shard != 0 && replica != 0 {
		if node := r.NodeOf(shard, replica); node != 0 {
			attrs = append(attrs, NodeAttr(n.name(node), node))
		}
	}
	return attrs
}

func (n *LogNames) namedValue(v slog.Value) slog.Value {
	switch value := v.Any().(type) {
	case string, error:
		return slog.StringValue(n.namedText(v.String()))
	case []string:
		texts := make([]string, len(value))
		for i, text := range value {
			texts[i] = n.namedText(text)
		}
		return slog.AnyValue(texts)
	}
	return v
}

func (n *LogNames) namedText(text string) string {
	r := n.roster.Load()
	if r == nil {
		return text
	}
	var shard uint64 // dragonboat names the shard once, before the other replicas
	return mention.ReplaceAllStringFunc(text, func(id string) string {
		var node uint64
		switch {
		case id[0] == '[':
			shard = decimal(id[1:6])
			node = r.NodeOf(shard, decimal(id[7:12]))
		case id[0] == 'n':
			if shard != 0 {
				node = r.NodeOf(shard, decimal(id[1:]))
			}
		case strings.Contains(id, "-"):
			node = nodeOfHost(r, id)
		default:
			node, _ = strconv.ParseUint(id, 16, 64) // the pattern admits only valid numbers
		}
		if name := r.knownName(node); name != "" {
			return id + " (" + name + ")"
		}
		return id
	})
}

// decimal parses digits that a pattern has matched.
func decimal(digits string) uint64 {
	n, _ := strconv.ParseUint(digits, 10, 64) // the pattern admits only valid numbers
	return n
}

// nodeOfHost returns the member that has a Raft host, or 0.
func nodeOfHost(r *Roster, host string) uint64 {
	for _, node := range r.Nodes() {
		if host == HostID(systemHost, node) || host == HostID(dataHost, node) {
			return node
		}
	}
	return 0
}

type namingHandler struct {
	names *LogNames
	next  slog.Handler
}

// Enabled reports whether records of the level are written.
func (h *namingHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.next.Enabled(ctx, level)
}

// WithAttrs adds attributes, with the names that are known now.
func (h *namingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &namingHandler{names: h.names, next: h.next.WithAttrs(h.names.named(attrs))}
}

// WithGroup opens a group.
func (h *namingHandler) WithGroup(name string) slog.Handler {
	return &namingHandler{names: h.names, next: h.next.WithGroup(name)}
}

// Handle writes a record with the names.
func (h *namingHandler) Handle(ctx context.Context, r slog.Record) error {
	named := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	named.AddAttrs(h.names.named(slices.Collect(r.Attrs))...)
	return h.next.Handle(ctx, named)
}
