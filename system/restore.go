package system

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/auth"
)

// Restore writes the users, roles and revision order of a backup, before the system shard is first
// opened. A cluster that is then bootstrapped on this state continues with them.
func Restore(b *pebble.Batch, prefix []byte, users *auth.State, order OrderRecord) error {
	out := records{b: b, prefix: prefix}
	out.set(orderKey(), order)
	out.set(settingsKey(), users.Settings)
	for name, u := range users.Users {
		out.set(userKey(name), u)
	}
	for name, role := range users.Roles {
		out.set(roleKey(name), role)
	}
	return out.err
}

// startAt makes a restored cluster start at a revision.
func (b *bootstrap) startAt(rev int64) {
	b.Cluster.FirstRevision = rev
	if b.Order.Begun {
		b.Order = OrderRecord{Begun: true, Limit: rev, Base: rev, Compacted: rev}
	}
}
