package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/backup/store"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/member/restoration"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
	"github.com/latchkey-db/latchkey/internal/node/identity"
)

var (
	// errRestored ends a start after the directory has got another restored identity.
	errRestored = errors.New("this node starts again with a restored backup")
)

// newRestoration returns the node's agent for restores.
func (n *Node) newRestoration(o *Options) *restoration.Agent {
	id, aside := n.dir.Identity(), n.dir.HasAside()
	ask := n.newJoiner(o, id.Instance, n.peerTLS)
	return restoration.New(restoration.Config{
		Identity: id, List: n.guard.List(), Name: o.Config.Name, Peers: n.guard.Peers(), Log: n.log,
		Grace: max(o.Config.Backup.RestoreGrace, n.guard.ListenTime()),
		Observe: func() (string, uint64) {
			obstacle, calls := n.guard.Emptiness()
			if aside {
				obstacle = "it has data that a repair has set aside"
			}
			return obstacle, calls
		},
		Ask: func(ctx context.Context, m datadir.Member) (s restoration.Status, err error) {
			told, err := ask.Status(ctx, m.PeerURLs)
			if err == nil {
				err = json.Unmarshal(told, &s)
			}
			return s, err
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
	return errors.Is(err, errRestored) && !errors.Is(err, ErrRefused), err
}

// discoverOrRestore is discover for a node that may have --auto-restore. It returns errRestored after a restore.
func (n *Node) discoverOrRestore(ctx context.Context, o *Options) error {
	c := o.Config
	if !c.Backup.AutoRestore || n.dir.Identity().Successor != "" {
		return n.discover(ctx, o)
	}
	var id datadir.Identity
	restores, err := unless(ctx, func(ctx context.Context) error { return n.discover(ctx, o) }, func(ctx context.Context) (err error) {
		from := &restoreSource{store: n.backups.store, dir: n.dir, config: c, log: n.log}
		id, err = n.restoration.Restore(ctx, from)
		return err
	})
	if err == nil {
		n.log.Warn("starting as an initial member of a cluster that was not restored; if you expected a restore, check the destination", slog.String("destination", c.Backup.To.String()))
	}
	if !restores {
		return err
	}
	if err := n.dir.CommitRestore(id); err != nil {
		return err
	}
	n.log.Info("audit", slog.String("action", "AutoRestore"), slog.String("target", restoration.PlanOf(id).Backup), slog.String("result", "ok"))
	return errRestored
}

// awaitsRestoredPeers reports whether the node is restored, has not run Raft, and may have empty peers.
func (n *Node) awaitsRestoredPeers() bool {
	id := n.dir.Identity()
	return n.auto && id.Restore != nil && !id.Whole
}

// checkRestored is the bootstrap check of such a node. It returns errRestored if the node is to start alone.
func (n *Node) checkRestored(ctx context.Context, o *Options) error {
	id := n.dir.Identity()
	alone, err := unless(ctx, n.guard.Check, func(ctx context.Context) error {
		automatic := restoration.PlanOf(id) != nil
		if automatic && timing.Sleep(ctx, time.Minute) {
			n.log.Warn("waiting for a majority to restore the backup; if those nodes have lost their data again, empty this node's data directory too")
		}
		if len(id.Nodes) <= 1 || automatic {
			return errors.ErrUnsupported
		}
		if err := n.restoration.AwaitEmptyPeers(ctx); err != nil {
			return err
		}
		if err := cmp.Or(checkAlone(id, o.Config.ClusterToken), n.checkNotOvertaken(ctx, o)); err != nil {
			n.log.Error("the other nodes are empty, but cannot join this one", slog.String("reason", err.Error()))
			return err
		}
		timing.Sleep(ctx, n.guard.ListenTime()) // unlisted members may yet call them
		return n.restoration.AwaitEmptyPeers(ctx)
	})
	if alone {
		if factor := id.Restore.Plan.Placement.Factor; factor != 0 {
			n.log.Warn("only this node was restored, so every node will hold every shard; set the replication factor again with latchkey placement", slog.Int("factor", factor))
		}
		return cmp.Or(n.dir.RestoreAlone(), errRestored)
	}
	if err == nil {
		n.reachMembers()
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
func (n *Node) checkNotOvertaken(ctx context.Context, o *Options) error {
	restored, err := o.StateFS.Stat(n.dir.Backup())
	if err != nil || n.backups.store == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	if ids, _ := store.Complete(ctx, n.backups.store); len(ids) > 0 && ids[len(ids)-1].Age() < time.Since(restored.ModTime()) {
		return fmt.Errorf("%s was taken after this node was restored; empty its data directory, and restore again", ids[len(ids)-1].Name())
	}
	return nil
}
