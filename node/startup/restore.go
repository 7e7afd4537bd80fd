package startup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/bootstrap"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/restoration"
)

// errRestored ends a start after the directory has got another restored identity.
var errRestored = errors.New("this node starts again with a restored backup")

// newRestoration returns the node's agent for restores.
func (f *Finder) newRestoration() *restoration.Agent {
	id, aside := f.dir.Identity(), f.dir.HasAside()
	ask := f.newJoiner(id.DataDirID, f.peerTLS)
	return restoration.New(restoration.Config{
		Identity: id, List: f.checker.List(), Name: f.c.Flags.Name, Peers: f.checker.Peers(), Log: f.c.Log,
		Grace: max(f.c.Flags.Backup.RestoreGrace, f.checker.ListenTime()),
		Observe: func() (string, uint64) {
			obstacle, calls := f.checker.Emptiness()
			if aside {
				obstacle = "it has data that a repair has set aside"
			}
			return obstacle, calls
		},
		Ask: func(ctx context.Context, m datadir.Member) (status restoration.Status, err error) {
			told, err := ask.Status(ctx, m.PeerURLs)
			if err == nil {
				err = json.Unmarshal(told, &status)
			}
			return status, err
		},
	})
}

// unless runs main, and interrupts it if other succeeds first. It reports whether that happened. Both have returned when it does.
func unless(ctx context.Context, main, other func(context.Context) error) (interrupted bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if other(ctx) == nil {
			cancel(errRestored)
		}
	}()
	err = main(ctx)
	cancel(nil)
	<-done
	return errors.Is(err, errRestored) && !errors.Is(err, bootstrap.ErrRefused), err
}

// discoverOrRestore is discover for a node that may restore a backup instead. It returns errRestored after a restore.
func (f *Finder) discoverOrRestore(ctx context.Context) error {
	c := f.c.Flags
	var id datadir.Identity
	restores, err := unless(ctx, f.discover, func(ctx context.Context) (err error) {
		from := &restoreSource{store: f.backups, dir: f.dir, config: c, log: f.c.Log}
		id, err = f.restoration.Restore(ctx, from)
		return err
	})
	if err == nil {
		f.c.Log.Warn("starting as an initial member of a cluster that was not restored; if you expected a restore, check the destination", slog.String("destination", c.Backup.To.String()))
	}
	if !restores {
		return err
	}
	if err := f.dir.CommitRestore(id); err != nil {
		return err
	}
	f.c.Log.Info("audit", slog.String("action", "AutoRestore"), slog.String("target", restoration.PlanOf(id).Backup), slog.String("result", "ok"))
	return errRestored
}

// checkRestored is the bootstrap check of a restored node whose peers may be empty. It returns errRestored if the node is to start alone.
func (f *Finder) checkRestored(ctx context.Context) error {
	id := f.dir.Identity()
	alone, err := unless(ctx, f.checker.Check, func(ctx context.Context) error {
		if restoration.PlanOf(id) != nil { // an automatic restore
			if timing.Sleep(ctx, time.Minute) {
				f.c.Log.Warn("waiting for a majority to restore the backup; if those nodes have lost their data again, empty this node's data directory too")
			}
			return errors.ErrUnsupported
		}
		if len(id.Nodes) <= 1 {
			return errors.ErrUnsupported
		}
		if err := f.restoration.AwaitEmptyPeers(ctx); err != nil {
			return err
		}
		if err := cmp.Or(checkAlone(id, f.c.Flags.ClusterToken), f.checkNotOvertaken(ctx)); err != nil {
			f.c.Log.Error("the other nodes are empty, but cannot join this one", slog.String("reason", err.Error()))
			return err
		}
		timing.Sleep(ctx, f.checker.ListenTime()) // unlisted members may yet call them
		return f.restoration.AwaitEmptyPeers(ctx)
	})
	if alone {
		if factor := id.Restore.Plan.Placement.Factor; factor != 0 {
			f.c.Log.Warn("only this node was restored, so every node will hold every shard; set the replication factor again with latchkey placement", slog.Int("factor", factor))
		}
		if err := f.dir.RestoreAlone(); err != nil {
			return err
		}
		return errRestored
	}
	if err == nil {
		f.reachMembers()
	}
	return err
}

// checkAlone checks that nodes with a token can get all data from a restored one.
func checkAlone(id datadir.Identity, token string) error {
	if len(id.Restore.Plan.Omitted(id.NodeID)) > 0 {
		return errors.New("it holds only some shards; restore the others too, or restore this one again with --replication-factor=0")
	}
	if !slices.ContainsFunc(identity.JoinCredentials(token), func(c identity.Credential) bool { return c.Secret == id.JoinSecret }) {
		return errors.New("it was restored with another token; restore it again with --initial-cluster-token-file")
	}
	return nil
}

// checkNotOvertaken fails if the other nodes have run a cluster since this one was restored. A manual restore must
// work while the destination is down, so a failed listing passes.
func (f *Finder) checkNotOvertaken(ctx context.Context) error {
	restored, err := f.c.FS.Stat(f.dir.Backup())
	if err != nil || f.backups == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	if ids, _ := store.Complete(ctx, f.backups); len(ids) > 0 && ids[len(ids)-1].Age() < time.Since(restored.ModTime()) {
		return fmt.Errorf("%s was taken after this node was restored; empty its data directory, and restore again", ids[len(ids)-1].Name())
	}
	return nil
}
