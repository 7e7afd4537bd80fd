package startup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/time/rate"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/repair"
)

// WatchRepairs starts a running node's part of --auto-repair.
func (s *Startup) WatchRepairs(dir *datadir.Dir, m *member.Member) error {
	if s.repairs == nil {
		return nil
	}
	s.c.Life.Go(func(ctx context.Context) {
		sometimes, last := &rate.Sometimes{}, ""
		for timing.Sleep(ctx, s.c.Flags.ElectionTimeout) {
			err := s.finishRepairs(m)
			if err == nil || ctx.Err() != nil {
				continue
			}
			if err.Error() != last {
				sometimes, last = &rate.Sometimes{Interval: 10 * time.Minute}, err.Error()
			}
			sometimes.Do(func() { s.c.Log.Warn("a repair is waiting", slog.String("reason", last)) })
		}
	})
	return s.repairs.SetOwner(datadir.Owner{DataDirID: dir.Identity().DataDirID, Cluster: m.Cluster.ClusterID(), Member: m.Cluster.MemberID()})
}

// finishRepairs deletes the damaged data of the members that this node has replaced.
func (s *Startup) finishRepairs(m *member.Member) (errs error) {
	for _, d := range s.repairs.Aside() {
		if err := s.finishRepair(m, d); err != nil {
			errs = errors.Join(errs, fmt.Errorf("keeping %s: %w", s.repairs.PathOf(d), err))
		}
	}
	return errs
}

func (s *Startup) finishRepair(m *member.Member, d datadir.Damage) error {
	if !s.repairs.Holds(d) {
		return s.repairs.Discard(d)
	}
	if err := repair.CheckSurplus(m.Cluster.State(), d.Owner); err != nil {
		return err
	}
	if err := m.CheckJoined(); err != nil {
		return err
	}
	if err := s.repairs.Discard(d); err != nil {
		return err
	}
	s.c.Log.Info("the repair is complete", slog.String("deleted", s.repairs.PathOf(d)))
	return nil
}
