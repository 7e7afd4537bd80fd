package system

import "testing"

func TestRollbackAppliesOnce(t *testing.T) {
	s := newSystem(t)
	s.apply(kindBootstrap, cluster(10))
	for _, step := range []struct{ revision, above, want int64 }{{1000, 500, 1000}, {1001, 500, 1000}, {3000, 2000, 3000}, {1000, 500, 3000}} {
		s.apply(kindRollback, rollbackCommand{RollbackRecord{Successor: 7, Revision: step.revision}, step.above})
		if state := s.m.State(); state.Cluster.Rollback.Revision != step.want || state.Order.Compacted != step.want {
			t.Errorf("after %+v: %+v, %+v", step, state.Cluster.Rollback, state.Order)
		}
	}
	// The first split froze the only shard before that had adopted the revision.
	s.apply(kindOrder, OrderRecord{Begun: true, Limit: 5, Base: 5, Compacted: -1})
	reopened, err := Open(s.db, s.m.prefix)
	if err != nil {
		t.Fatal(err)
	}
	if state := reopened.State(); state.Order != (OrderRecord{Begun: true, Limit: 3000, Base: 3000, Compacted: 3000}) || state.Cluster.Rollback.Successor != 7 {
		t.Errorf("%+v, %+v", state.Order, state.Cluster.Rollback)
	}
}
