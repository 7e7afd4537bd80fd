package expiries

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/router/peercall"
)

// collectTimeout is how long Collect waits for another node.
const collectTimeout = time.Second

// The response is diagnostics, which may be stale.
var expiriesMethod = peercall.Node.Declare(122, "Expiries", peercall.AnyNode,
	peercall.Nothing, (*peercall.Wire).Proto[*latchkeyv1.ListExpiriesResponse])

// ServePeers serves this node's records to the Collect of other nodes.
func (l *Log) ServePeers(t *peercall.Table) {
	t.Serve(expiriesMethod, func(context.Context, peercall.None) (*latchkeyv1.ListExpiriesResponse, error) { return l.recent(), nil })
}

// Collect returns the records of all nodes, newest first. It checks no permissions. peers may be nil.
// The caller must not change the holders.
func (l *Log) Collect(ctx context.Context, peers peercall.Peers) *latchkeyv1.ListExpiriesResponse {
	ctx, cancel := context.WithTimeout(ctx, collectTimeout)
	defer cancel()
	var nodes []uint64
	if peers != nil {
		nodes = peers.Others()
	}
	responses := make([]*latchkeyv1.ListExpiriesResponse, len(nodes))
	var asking sync.WaitGroup
	for i, node := range nodes {
		asking.Go(func() {
			responses[i], _ = expiriesMethod.Call(ctx, peers, node, peercall.None{}) // a failure counts as a silent node
		})
	}
	asking.Wait()
	all := l.recent()
	for _, resp := range responses {
		if resp == nil {
			all.SilentNodes++
		} else {
			all.Expiries, all.CompleteMs = append(all.Expiries, resp.GetExpiries()...), min(all.CompleteMs, resp.GetCompleteMs())
		}
	}
	all.Expiries = merge(all.Expiries)
	return all
}

// merge keeps one of the replicas' records of each expiry, preferably one with the time held, and sorts them newest first.
func merge(all []*latchkeyv1.Expiry) []*latchkeyv1.Expiry {
	type identity struct {
		key string
		rev int64
	}
	unique := make(map[identity]*latchkeyv1.Expiry)
	for _, e := range all {
		id := identity{string(e.GetHolder().GetKey()), e.GetRevision()}
		if kept := unique[id]; e.GetHolder() != nil && (kept == nil || kept.Holder.HeldMs == nil) {
			unique[id] = e
		}
	}
	return slices.SortedFunc(maps.Values(unique), Compare)
}

// Compare orders expiries newest first, and those of one revision by their holders' keys.
func Compare(a, b *latchkeyv1.Expiry) int {
	return cmp.Or(cmp.Compare(b.GetRevision(), a.GetRevision()), bytes.Compare(a.GetHolder().GetKey(), b.GetHolder().GetKey()))
}

// Mentions reports whether a holder's client ID, name, metadata or value contains a text.
func Mentions(holder *latchkeyv1.Place, text string) bool {
	fields := []string{holder.GetClientId(), holder.GetHolderName(), holder.GetMetadata(), holder.GetValue()}
	return slices.ContainsFunc(fields, func(field string) bool { return strings.Contains(field, text) })
}
