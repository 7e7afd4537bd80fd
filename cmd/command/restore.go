package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/dustin/go-humanize"
	"github.com/spf13/pflag"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/node"
	"github.com/latchkey-db/latchkey/node/config"
)

// nodeFlags are those of the node that decide who it is, with what restore says of them. The
// node's own parser reads them.
var nodeFlags = map[string]string{
	"data-dir":                    "data directory to create",
	"name":                        "name of this node",
	"initial-cluster":             "members of the new cluster, as name=peer-URL pairs",
	"initial-cluster-token":       "token of the new cluster (default: the server's environment variable)",
	"initial-advertise-peer-urls": "peer URLs of this node",
	splitsFlag:                    "split keys that divide the new cluster into shards; empty for one shard (default: the backup's)",
	factorFlag:                    "`number` of nodes that hold each shard; 0 for every node (default: the backup's)",
}

const (
	bumpFlag      = "bump-revision"
	compactedFlag = "mark-compacted"
	walDirFlag    = "wal-dir"
	tokenFlag     = "initial-cluster-token"
	tokenFileFlag = "initial-cluster-token-file"
)

// maxBump leaves revisions for what comes.
const maxBump = 1 << 62

// restoreFlags are those of snapshot restore.
type restoreFlags struct {
	datadir.Restore

	// skipHash has a snapshot of etcd not be compared with its SHA-256; it is for status, too.
	skipHash  bool
	tokenFile string
	set       *pflag.FlagSet
	// defaultPlacement ignores the backup's placement settings.
	defaultPlacement bool
	retry            bool
}

func (f *restoreFlags) flags(set *pflag.FlagSet) {
	f.set = set
	for name, usage := range nodeFlags {
		set.String(name, "", usage)
	}
	set.Int64Var(&f.Bump, bumpFlag, 0, "add this amount to the backup's revision; without this flag, the cluster starts at a revision derived from the clock, so that no fencing token repeats")
	set.StringVar(&f.tokenFile, tokenFileFlag, "", "file that holds the token of the new cluster, which keeps the token out of the process list")
	set.BoolVar(&f.defaultPlacement, "skip-placement", false, "ignore the backup's placement settings, including its replication factor")
	set.BoolVar(&f.NoQuotas, "skip-quotas", false, "ignore the backup's tenant quotas")
	set.BoolVar(&f.retry, retryFlag, false, "replace an earlier restore in the data directory, unless a node has started on it (also "+retryVariable+")")
	set.String(walDirFlag, "", "ignored: the Raft log is kept in the data directory")
	set.BoolVar(&f.MarkCompacted, compactedFlag, false, "mark all revisions below the new one as compacted (implied without --bump-revision)")
}

// restore makes a node's data directory from the backup at a path or URL.
func (f *restoreFlags) restore(ctx context.Context, path string, s Streams) (err error) {
	if f.Bump < 0 || f.Bump > maxBump {
		return fmt.Errorf("--%s must be between 0 and %d; %w", bumpFlag, int64(maxBump), errUsage)
	}
	if err := f.readToken(); err != nil {
		return err
	}
	if err := f.readVariables(s.Environ); err != nil {
		return err
	}
	var args []string
	f.set.Visit(func(set *pflag.Flag) {
		if _, ok := nodeFlags[set.Name]; ok {
			args = append(args, "--"+set.Name+"="+set.Value.String())
		}
	})
	c, err := config.Parse(args, nil)
	if err != nil {
		return err
	}
	s = s.synchronized()
	progress := showProgress(s.Err)
	defer progress.stop()
	from, err := openSource(ctx, path, f.skipHash, s, progress)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, from.Close()) }()
	if err := f.bump(from.Summary().Bump); err != nil {
		return err
	}
	if !f.set.Changed(bumpFlag) {
		f.StartAtClock(from.Summary().Revision)
	}
	f.FromEtcd = strings.HasPrefix(from.Summary().Version, "etcd")
	f.adoptLayout(c, from.Summary(), s)
	f.warn(from.Summary(), s)
	if err := f.attempt(path, c.DataDir, func() error { return f.create(ctx, c, from, progress) }); err != nil {
		return err
	}
	progress.stop()
	p := newPrinter(s.Out, false)
	p.layout(c.InitialSplits, f.Plan.Placement)
	if err := p.flush(); err != nil {
		return err
	}
	_, err = fmt.Fprintf(s.Out, "%s now holds node %s of a new cluster, restored from revision %d\n", c.DataDir, c.Name, from.Summary().Revision)
	return err
}

// create makes the data directory.
func (f *restoreFlags) create(ctx context.Context, c *config.Config, from source, progress *progress) error {
	save := func(w io.Writer) error {
		return from.Save(progress.writing(interruptible{ctx.Done(), w}, "a copy of the backup"))
	}
	err := node.Restore(c, restoreFS{vfs.Default, ctx.Done(), progress}, save, f.Restore)
	switch {
	case err != nil && ctx.Err() != nil:
		return errInterrupted
	case errors.Is(err, syscall.ENOSPC):
		return fmt.Errorf("%w; a restore needs up to twice the backup's size of %s in --data-dir", err, humanize.Bytes(uint64(from.Summary().Size)))
	}
	return err
}

// readToken sets --initial-cluster-token from --initial-cluster-token-file. It drops the line endings at the end.
// A server that is given the file's exact bytes still matches, because identity.JoinCredentials tries this spelling.
func (f *restoreFlags) readToken() error {
	if !f.set.Changed(tokenFileFlag) {
		return nil
	}
	if f.set.Changed(tokenFlag) {
		return fmt.Errorf("--%s and --%s are mutually exclusive; %w", tokenFlag, tokenFileFlag, errUsage)
	}
	content, err := bounded.ReadText(f.tokenFile, bounded.Settings)
	if err != nil {
		if path, ok := errors.AsType[*os.PathError](err); ok {
			err = path.Err // the path may be the token itself, passed by mistake
		}
		return fmt.Errorf("read --%s: %w", tokenFileFlag, err)
	}
	token := strings.TrimRight(content, "\r\n")
	if strings.TrimSpace(token) == "" {
		return fmt.Errorf("--%s: %s is empty; write a long random token to it", tokenFileFlag, f.tokenFile)
	}
	return f.set.Set(tokenFlag, token)
}

// errInterrupted ends a restore or a recovery after SIGINT or SIGTERM.
var errInterrupted = errors.New("interrupted")

// interruptible is a writer that fails after done is closed.
type interruptible struct {
	done <-chan struct{}
	to   io.Writer
}

// Write implements io.Writer.
func (w interruptible) Write(p []byte) (int, error) {
	select {
	case <-w.done:
		return 0, errInterrupted
	default:
		return w.to.Write(p)
	}
}

// bump has revisions go on as far above those of a backup as it says that they must at least: it lacks writes, whose
// revisions, and fencing tokens among them, must never be seen again for others.
func (f *restoreFlags) bump(least int64) error {
	if least == 0 {
		return nil
	}
	given := make(map[string]bool)
	f.set.Visit(func(set *pflag.Flag) { given[set.Name] = true })
	switch {
	case !given[bumpFlag]:
		f.Bump = least
	case f.Bump < least:
		return fmt.Errorf("the backup was recovered and may lack writes: --%s must be at least %d, or omitted; %w", bumpFlag, least, errUsage)
	}
	if given[compactedFlag] && !f.MarkCompacted {
		return fmt.Errorf("the backup was recovered and may lack writes: --%s cannot be false; %w", compactedFlag, errUsage)
	}
	f.MarkCompacted = true
	return nil
}

// warn reports how the restored cluster differs from what the operator may expect.
func (f *restoreFlags) warn(b backup.Summary, s Streams) {
	say := func(text string) { _, _ = fmt.Fprintln(s.Err, "warning:", text) }
	// The node reads these variables, but the restored directory overrides them.
	for _, entry := range s.Environ {
		variable, value, _ := strings.Cut(entry, "=")
		prefix, name, _ := strings.Cut(variable, "_")
		flag := strings.ToLower(strings.ReplaceAll(name, "_", "-"))
		if _, ok := nodeFlags[flag]; ok && (prefix == "LATCHKEY" || prefix == "ETCD") && value != "" && !f.set.Changed(flag) {
			say("a restore ignores " + variable + "; to apply it, restore again with --" + flag)
		}
	}
	for _, text := range revisionWarnings(time.Now(), b, f.Bump, f.set.Changed(bumpFlag)) {
		say(text)
	}
	if b.NoAuth {
		say("the backup has no users, roles or auth setting, so authentication is OFF in the restored cluster; " +
			"if it was on, add the users and run \"etcdctl auth enable\" before clients can connect")
	}
	if f.set.Changed(walDirFlag) {
		say("--wal-dir has no effect: the Raft log is kept in the data directory")
	}
	if f.ClockAbove > 0 && f.set.Changed(compactedFlag) && !f.MarkCompacted {
		say("--mark-compacted=false has no effect without --bump-revision")
	}
}
