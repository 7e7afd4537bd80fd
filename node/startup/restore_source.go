package startup

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/backup/restore"
	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/restoration"
	"github.com/latchkey-db/latchkey/system"
)

// restoreSource implements restoration.Source.
type restoreSource struct {
	store  store.Store
	dir    *datadir.Dir
	config *config.Config
	log    *slog.Logger
	// verified is the backup that summary describes, or "".
	verified string
	summary  backup.Summary
}

// Newest implements restoration.Source.
func (s *restoreSource) Newest(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	ids, err := store.Complete(ctx, s.store)
	if len(ids) == 0 {
		return "", err
	}
	sum := sha256.New()
	for _, id := range ids {
		_, _ = io.WriteString(sum, id.Name()) // never fails
	}
	return fmt.Sprintf("%s (digest %.8x)", ids[len(ids)-1].Name(), sum.Sum(nil)), nil
}

// Select implements restoration.Source.
func (s *restoreSource) Select(ctx context.Context) (_ string, err error) {
	if name, _ := store.Unverified(ctx, s.store); name != "" {
		s.log.Warn("ignoring the latest backup, which is unfinished or lacks its .sha256 file", slog.String("backup", name))
	}
	s.verified, s.summary, err = store.Select(ctx, s.store, func(name string, err error) {
		s.log.Error("skipping a damaged backup", slog.String("backup", name), slog.String("error", err.Error()))
	})
	return s.verified, err
}

// Download implements restoration.Source. All nodes must derive the same parameters, so only the backup and the list decide them.
func (s *restoreSource) Download(ctx context.Context, plan *restoration.Plan) (id datadir.Identity, err error) {
	file, ok := store.ParseName(plan.Backup)
	if !ok {
		return id, fmt.Errorf("unknown backup name %q; run the same release on all nodes", plan.Backup)
	}
	if file.Age() < 0 {
		return id, fmt.Errorf("this node's clock is behind the time of %s, so fencing tokens might repeat; fix the clock, or restore by hand", plan.Backup)
	}
	s.log.Warn("restoring a backup; all later writes are lost", slog.String("backup", plan.Backup))
	b := s.summary
	if s.verified != plan.Backup {
		if b, err = store.Verify(ctx, s.store, file); err != nil {
			return id, fmt.Errorf("%s: %w", plan.Backup, err)
		}
	}
	of := datadir.Restore{Bump: b.Bump, MarkCompacted: b.Bump > 0}
	of.StartAtClock(b.Revision)
	if l := b.Layout; l != nil {
		of.Splits, of.Plan = l.Splits, backup.Plan{Placement: l.Placement, AutoSplits: l.AutoSplits}
	}
	if factor := of.Plan.Placement.Factor; factor > len(s.config.InitialCluster) {
		s.log.Warn("the backup's replication factor exceeds the number of nodes, so every node holds every shard", slog.Int("factor", factor))
		of.Plan.Placement.Factor = 0
	}
	if of.Plan.Placement.DropUnfitVoterCap() {
		s.log.Warn("the backup's cap on system voters needs a replication factor, so every node votes")
	}
	whole := func(w io.Writer) error { return s.copy(ctx, w, file, b) }
	save := whole
	if plan.Grace > 0 {
		plan.Version = uint32(b.ClusterVersion)
		save = func(w io.Writer) error { return restore.WriteUnexpired(w, whole, b.Size, plan.Grace) }
	}
	salt, err := plan.Salt()
	if err != nil {
		return id, err
	}
	write, identify, err := PrepareRestore(s.config, save, of, salt)
	if err != nil {
		return id, err
	}
	sum, err := s.dir.StageBackup(write)
	if err != nil {
		return id, fmt.Errorf("%s: %w", plan.Backup, err)
	}
	return identify(sum), nil
}

// copy writes a verified backup to w, and warns of leases that outlast the grace period.
func (s *restoreSource) copy(ctx context.Context, w io.Writer, file store.ID, verified backup.Summary) error {
	var longest int64
	err := store.Copy(ctx, w, s.store, file, verified, backup.Contents{Lease: func(l *pb.LeaseGrantRequest) error {
		longest = max(longest, l.TTL)
		return nil
	}})
	if err == nil && float64(longest) > s.config.Backup.RestoreGrace.Seconds() {
		s.log.Warn("a lease in the backup outlasts --auto-restore-grace; if it is used for locks, restart its client", slog.Int64("ttl_seconds", longest))
	}
	return err
}

// maxPlainParameters bounds the bytes of restore parameters in a salt, which must fit into the handshake of a joining node.
const maxPlainParameters = 2048

// PrepareRestore returns the arguments of datadir.Make. The identity's salt ends in suffix.
func PrepareRestore(c *config.Config, save func(io.Writer) error, of datadir.Restore, suffix string) (
	write func(io.Writer) error, identify func(sum []byte) datadir.Identity, err error,
) {
	self, ok := c.InitialCluster[c.Name]
	if !ok {
		return nil, nil, fmt.Errorf("initial cluster does not list node %q", c.Name)
	}
	if factor := of.Plan.Placement.Factor; factor != 0 {
		var nodes []system.NodeRecord
		for _, m := range identity.FirstNodes(c) {
			nodes = append(nodes, system.NodeRecord{ID: m.ID, Name: m.Name})
		}
		if of.Plan.StoringNodes, err = system.InitialStoringNodes(nodes, len(of.Splits)+1, factor); err != nil {
			return nil, nil, err
		}
	}
	var wholeSum []byte
	write = save
	if omitted := of.Plan.Omitted(identity.MemberID(identity.SortedURLs(self), c.ClusterToken)); len(omitted) > 0 {
		write = func(w io.Writer) (err error) {
			wholeSum, err = restore.WriteShare(w, save, restore.Options{Splits: of.Splits, Omitted: omitted})
			return err
		}
	}
	shared := of
	shared.Plan.Placement = of.Plan.Placement.Basic() // every release must derive the same identity from the backup
	how, err := json.Marshal(shared)
	if err != nil {
		return nil, nil, fmt.Errorf("encode restore parameters: %w", err)
	}
	if len(how) > maxPlainParameters {
		how = fmt.Appendf(nil, "%x", sha256.Sum256(how))
	}
	return write, func(sum []byte) datadir.Identity {
		if wholeSum != nil {
			sum = wholeSum
		}
		id := identity.New(c, self, fmt.Sprintf("\x00restored %x %s%s", sum, how, suffix))
		id.Restore = &of
		return id
	}, nil
}
