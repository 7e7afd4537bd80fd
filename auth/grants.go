package auth

import (
	"bytes"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/pkg/v3/adt"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// grants are one user's permissions. They use etcd's interval trees, because no other structure
// gives the same results for a range that ends before it begins.
type grants struct {
	read, write adt.IntervalTree
	// writable is the set of keys that write covers.
	writable keys.Set
}

// merge combines the permissions of a user's roles. It skips roles that do not exist.
func (s *State) merge(u *User) *grants {
	g := &grants{read: adt.NewIntervalTree(), write: adt.NewIntervalTree()}
	var writable []keys.Span
	for _, name := range u.Roles {
		role := s.Roles[name]
		if role == nil {
			continue
		}
		for _, p := range role.Permissions {
			over := interval(p.Key, p.End)
			if p.Type == authpb.Permission_READ || p.Type == authpb.Permission_READWRITE {
				g.read.Insert(over, struct{}{})
			}
			if p.Type == authpb.Permission_WRITE || p.Type == authpb.Permission_READWRITE {
				g.write.Insert(over, struct{}{})
				writable = append(writable, keys.FromRange(p.Key, p.End))
			}
		}
	}
	g.writable = keys.NewSet(writable...)
	return g
}

// interval converts a key range to an interval of the trees.
func interval(key, end []byte) adt.Interval {
	switch {
	case len(end) == 0:
		return adt.NewBytesAffinePoint(key)
	case keys.IsFromKey(end):
		return adt.NewBytesAffineInterval(key, nil)
	default:
		return adt.NewBytesAffineInterval(key, end)
	}
}

// covers reports whether the permissions in tree, taken together, cover a whole range.
func covers(tree adt.IntervalTree, key, end []byte) bool {
	if len(end) == 0 {
		return tree.Intersects(interval(key, end))
	}
	return tree.Contains(interval(key, end))
}

// validRange reports whether a permission may be given for a range: it must not be
// empty, nor begin at the empty key.
func validRange(key, end []byte) bool {
	if len(key) == 0 {
		return false
	}
	return len(end) == 0 || keys.IsFromKey(end) || bytes.Compare(key, end) < 0
}
