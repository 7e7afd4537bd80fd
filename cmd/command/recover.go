package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"github.com/latchkey-db/latchkey/backup/recovery"
	"github.com/latchkey-db/latchkey/internal/base/fsync"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

func recoverCommand(s Streams) *cobra.Command {
	var output string
	var options recovery.Options
	cmd := &cobra.Command{
		Use:   "recover DIRECTORY... --output FILE",
		Short: "Build a backup from data directories after a permanent loss of quorum",
		Long: `Build a backup from data directories after a permanent loss of quorum.

Stop the surviving nodes and list each of their data directories once. The
directories are not modified. Then run "latchkey snapshot restore" to create a
new cluster, whose revisions start far above those of the old one.

With a replication factor, each directory has only some shards, and together
they must cover all of them.`,
		RunE: func(cmd *cobra.Command, paths []string) error {
			return runRecover(cmd.Context(), paths, output, options, s)
		},
	}
	cmd.Flags().StringVar(&output, "output", "", "backup `file` to create; a temporary directory is created next to it")
	cmd.Flags().BoolVar(&options.DropDamaged, "drop-damaged", false, "use the readable part of a damaged Raft log, instead of failing; acknowledged writes may be lost")
	cmd.Flags().BoolVar(&options.DropMissing, "drop-missing", false, "omit the keys of shards that no directory has, instead of failing; their locks become free")
	return cmd
}

func runRecover(ctx context.Context, paths []string, output string, options recovery.Options, s Streams) (err error) {
	switch {
	case len(paths) == 0:
		return fmt.Errorf("no data directory; %w", errUsage)
	case output == "":
		return fmt.Errorf("no --output; %w", errUsage)
	}
	removeAbandonedWork(filepath.Dir(output), s.Err)
	if _, err := os.Lstat(output); err == nil {
		return fmt.Errorf("%s already exists; choose another --output", output)
	}
	ctx, stop := cancelOnHangup(ctx)
	defer stop()
	defer func() { err = explainRecover(ctx, err, paths, output, options) }()
	work, remove, err := makeWork(output)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, remove()) }()
	directories := make([]recovery.Directory, len(paths))
	for i, path := range paths {
		directories[i] = recovery.Directory{Path: path, Work: filepath.Join(work, fmt.Sprint(i))}
	}
	progress := showProgress(s.Err)
	defer progress.stop()
	options.Progress = progress.set
	found, err := recovery.Recover(ctx, directories, options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, found.Close()) }()
	part := filepath.Join(work, "backup")
	if err := writeFile(part, func(w io.Writer) error { return found.Save(ctx, progress.writing(w, output)) }); err != nil {
		return fmt.Errorf("write %s: %w", output, err)
	}
	progress.stop()
	if err := os.Rename(part, output); err != nil {
		return err
	}
	return errors.Join(fsync.Dir(vfs.Default, filepath.Dir(output)), sayRecovered(s.Out, output, found))
}

// explainRecover replaces the advice in an error if that is meant for a running cluster or blames a directory wrongly.
func explainRecover(ctx context.Context, err error, paths []string, output string, options recovery.Options) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return errInterrupted
	case errors.Is(err, syscall.ENOSPC):
		return fmt.Errorf("not enough disk space next to %s: the command needs about %d MiB for a copy of the state, and the size of the "+
			"current keys and values for the backup; choose another --output", output, sizeInMiB(paths))
	case !options.DropDamaged && recovery.Salvageable(err):
		return fmt.Errorf("%s; omit this directory if the others have its data, or pass --drop-damaged to use what is readable", withoutAdvice(err))
	}
	return err
}

func withoutAdvice(err error) string {
	reason, _, _ := strings.Cut(err.Error(), "; ")
	return reason
}

// sizeInMiB returns the size of the readable files below directories, rounded up.
func sizeInMiB(dirs []string) int64 {
	var size int64
	for _, dir := range dirs {
		_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, _ error) error { // the callback returns no error
			if info != nil && !info.IsDir() {
				size += info.Size()
			}
			return nil
		})
	}
	return size>>20 + 1
}

// writeFile writes a file that nobody else reads, durably.
func writeFile(path string, write func(io.Writer) error) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err = write(f); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// sayRecovered says what of each shard was taken, and what may be missing.
func sayRecovered(out io.Writer, output string, found *recovery.Recovered) error {
	p := newPrinter(out, false)
	p.columns("SHARD", "DIRECTORY", "REPLICA", "TERM", "INDEX", "REPLAYED", "REVISION", "REPLICAS SEEN")
	complete := len(found.Superseded) == 0 && len(found.Lost) == 0
	for _, s := range found.Shards {
		name, rev := fmt.Sprint(s.ID), fmt.Sprint(s.Revision)
		if s.ID == shardmap.SystemShard {
			name, rev = "system", "-"
		}
		p.row(name, s.Path, s.ReplicaID, s.Last.Term, s.Last.Index, s.Replayed, rev, fmt.Sprintf("%d of %d", s.Seen, s.Replicas))
		complete = complete && s.Complete()
	}
	if err := p.flush(); err != nil {
		return err
	}
	say := func(format string, args ...any) {
		_, err := fmt.Fprintf(out, format+"\n", args...)
		p.note(err)
	}
	say("")
	if complete {
		say("Found a majority of every shard's replicas: no acknowledged write is missing.")
	} else if slices.ContainsFunc(found.Shards, func(s recovery.Shard) bool { return !s.Complete() }) {
		say("Some shards lack a majority of their replicas: acknowledged writes may be missing, including changes to users")
		say("and roles. Each shard may have lost different writes, so a later write may be present without an earlier one.")
	}
	for _, id := range found.Superseded {
		say("Shard %d was split or merged, but not all of its successors survive: later writes to its keys may be missing.", id)
	}
	for _, d := range found.Damaged {
		say("DAMAGED: shard %d in %s may lack acknowledged writes, and does not count toward a majority: %s.", d.ShardID, d.Path, withoutAdvice(d.Reason))
	}
	for _, l := range found.Lost {
		end := "the end"
		if len(l.Keys.End) > 0 {
			end = fmt.Sprintf("%q", l.Keys.End)
		}
		say("DROPPED: no replica of shard %d survives; keys from %q up to %s are missing, and their locks are free.", l.ID, l.Keys.Start, end)
	}
	say("Writes that were in flight may have taken effect.")
	if n := found.Resolution.Finished; n > 0 {
		say("Applied %d pending changes of committed cross-shard transactions.", n)
	}
	if n := found.Resolution.Dropped; n > 0 {
		say("Dropped %d uncommitted cross-shard transactions.", n)
	}
	for _, t := range found.Resolution.Torn {
		say("TORN: the transaction at revision %d lost its changes on shard %d; its changes on other shards are present.", t.Rev, t.ShardID)
	}
	if n := found.Leases.Lost; n > 0 {
		say("%d leases have attached keys but no grant record; their TTL is now %d s.", n, recovery.LostTTL)
	}
	say("%s is a backup of revision %d. Run latchkey snapshot restore to create a new cluster from it; revisions will be at least %d higher.",
		output, found.Revision, int64(recovery.Bump))
	return p.err
}
