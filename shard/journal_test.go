package shard

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/mvcc"
)

// journalShards are those of a cluster whose version may allow a journal.
type journalShards struct {
	deadShards

	allowed bool
}

func (s journalShards) WritesJournal() bool { return s.allowed }

// A lock goes into the journal only if the cluster version allows that, and after the directory was marked.
func TestWhenTheJournalIsWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		d, marks := nd.data, 0
		if _, err := d.Write(t.Context(), nil, KindLeaseGrant, &pb.LeaseGrantRequest{ID: benchSession, TTL: 3600}); err != nil {
			t.Fatal(err)
		}
		for i, step := range []struct {
			name      string
			others    contract.OtherShards
			markErr   error
			marks     int
			journaled bool
		}{
			{"before Connect", nil, nil, 0, false},
			{"with an earlier node", journalShards{}, nil, 0, false},
			{"with a failing disk", journalShards{allowed: true}, errors.New("no space"), 1, false},
			{"after the mark", journalShards{allowed: true}, nil, 2, true},
			{"later", journalShards{allowed: true}, nil, 2, true},
		} {
			if step.others != nil {
				d.Connect(step.others)
			}
			d.replica.Between(func() { d.journal.mark = func() error { marks++; return step.markErr } })
			acquire, _, _ := lockCycle(i, 0, false)
			if _, err := d.Write(t.Context(), nil, KindLock, acquire); err != nil {
				t.Fatal(err)
			}
			n := countKeys(t, d.db, append(slices.Clip(d.prefix), 'a')) + countKeys(t, d.db, append(slices.Clip(d.prefix), "mjournal"...))
			_, err := d.Fingerprint(t.Context(), 0, -1)
			if marks != step.marks || (n > 0) != step.journaled || errors.Is(err, mvcc.ErrJournaled) != step.journaled {
				t.Errorf("%s: %d marks, %d journal records, fingerprint: %v", step.name, marks, n, err)
			}
		}
	})
}
