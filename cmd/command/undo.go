package command

import (
	"bufio"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strconv"
	"syscall"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-db/latchkey/cmd/command/undo"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// undoer runs the subcommands of latchkey undo.
type undoer struct {
	sharder

	streams                               Streams
	limit                                 int
	revision                              int64
	backup, output                        string
	overwrite, skipHash, ignoreCompaction bool
	progress                              *progress
}

func undoCommand(s Streams) *cobra.Command {
	u := &undoer{streams: s}
	u.keepAlive = watchKeepAlive // a read may be silent for long, so only pings detect that its node is frozen
	parent := &cobra.Command{Use: "undo", Short: "Return the keys under a prefix to an earlier revision or to a backup"}
	u.register(parent, s.Environ)
	parent.PersistentFlags().BoolVar(&u.hex, "hex", false, "read the prefix and print keys in hexadecimal")
	find := &cobra.Command{
		Use: "find PREFIX", Aliases: []string{"ls", "list"}, Short: "List the last deletions of keys without a lease",
		Args: cobra.MatchAll(arguments(1, 1), u.parseKeys), RunE: u.connected(u.find), ValidArgsFunction: cobra.NoFileCompletions,
	}
	find.Flags().IntVar(&u.limit, "limit", 20, "number of revisions to list")
	find.Flags().BoolVar(&u.json, "json", false, "print JSON, one revision per line, with the key in base64")
	plan := &cobra.Command{
		Use: "plan PREFIX", Short: "Show the changes and save them to a file, without writing to the cluster",
		Args: cobra.MatchAll(arguments(1, 1), u.parseKeys, u.checkPlanFlags), RunE: u.connected(u.plan), ValidArgsFunction: cobra.NoFileCompletions,
	}
	plan.Flags().Int64Var(&u.revision, "revision", 0, "return to this revision of the history")
	plan.Flags().StringVar(&u.backup, "backup", "", "return to this backup: a file, a directory or an s3:// URL")
	plan.Flags().StringVar(&u.output, "output", "", "`file` to create for the plan (required)")
	plan.Flags().BoolVar(&u.overwrite, "overwrite", false, "also revert changed keys and delete new ones, instead of only restoring missing keys")
	plan.Flags().BoolVar(&u.skipHash, "skip-hash-check", false, "accept a database file copied from etcd as the backup")
	apply := &cobra.Command{
		Use: "apply FILE", Short: "Make a plan's changes, except to keys that were written since", Args: arguments(1, 1), RunE: u.connected(u.apply),
	}
	apply.Flags().BoolVar(&u.ignoreCompaction, "ignore-compaction", false, "continue if the history since the plan was compacted")
	return group(parent, find, plan, apply)
}

func (u *undoer) checkPlanFlags(*cobra.Command, []string) error {
	switch {
	case u.revision < 0 || (u.revision == 0) == (u.backup == ""):
		return fmt.Errorf("give either a positive --revision or --backup; %w", errUsage)
	case u.output == "":
		return fmt.Errorf("--output is required; %w", errUsage)
	}
	return nil
}

// connected wraps a subcommand with the setup of its client.
func (u *undoer) connected(run func(ctx context.Context, store *undo.Store, arg string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		etcd, err := u.open(cmd.Context())
		if err != nil {
			return err
		}
		defer func() { _ = etcd.Close() }()
		// The store retries for several timeouts, which is worthwhile only after the work has begun.
		if _, err := u.request(cmd.Context(), func(ctx context.Context) (*pb.MemberListResponse, error) {
			return pb.NewClusterClient(etcd.ActiveConnection()).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		}); errors.Is(err, errNoAnswer) {
			return err
		}
		u.streams = u.streams.synchronized()
		u.progress = showProgress(u.streams.Err)
		defer u.progress.stop()
		store := undo.NewStore(etcd.ActiveConnection(), u.commandTimeout, u.progress.set)
		return explainFailure(cmd.Context(), run(cmd.Context(), store, args[0]))
	}
}

// explainFailure rewords the error of a request that is no longer retried.
func explainFailure(ctx context.Context, err error) error {
	switch {
	case err != nil && ctx.Err() != nil:
		return errInterrupted
	case hedge.Transient(err):
		return errNoAnswer
	}
	return withoutCode(err)
}

// quote is unambiguous for any key, unlike escape.
func (u *undoer) quote(key []byte) string {
	if u.hex {
		return hex.EncodeToString(key)
	}
	return strconv.Quote(string(key))
}

// deletionJSON is a line of undo find --json.
type deletionJSON struct {
	RevisionBefore int64  `json:"revision_before"`
	DeletedKeys    int    `json:"deleted_keys"`
	FirstKey       []byte `json:"first_key"`
}

func (u *undoer) find(ctx context.Context, store *undo.Store, _ string) error {
	if u.limit < 1 {
		return fmt.Errorf("--limit must be positive; %w", errUsage)
	}
	found, total, oldest, err := store.Find(ctx, u.keys[0], u.limit)
	u.progress.stop()
	if err != nil {
		return err
	}
	p := newPrinter(u.streams.Out, u.json)
	p.columns("REVISION BEFORE", "DELETED KEYS", "FIRST KEY")
	for _, d := range found {
		if u.json {
			p.encode(deletionJSON{RevisionBefore: d.Revision - 1, DeletedKeys: d.Keys, FirstKey: d.First})
		} else {
			p.row(d.Revision-1, d.Keys, u.quote(d.First))
		}
	}
	err = p.flush()
	if total > len(found) {
		_, _ = fmt.Fprintf(u.streams.Err, "warning: the list omits the earliest %d of %d deletions; to see all, pass --limit %[2]d\n", total-len(found), total)
	}
	if oldest > 1 {
		_, _ = fmt.Fprintf(u.streams.Err, "the history starts at revision %d; earlier deletions need a backup\n", oldest)
	}
	return err
}

func (u *undoer) plan(ctx context.Context, store *undo.Store, _ string) (err error) {
	r := undo.Request{Prefix: u.keys[0], Source: store.At(ctx, u.keys[0], u.revision), Overwrite: u.overwrite}
	if u.backup != "" {
		u.progress.set("verifying the backup")
		from, err := openBackup(ctx, u.backup, u.skipHash, u.streams)
		if err != nil {
			return errors.New(err.Error()) // a timeout of the storage is not the cluster's
		}
		defer func() { _ = from.Close() }() // it was only read
		r.Source = from.Keys
		_, _ = fmt.Fprintf(u.streams.Err, "the backup is at revision %d\n", from.Summary().Revision)
	}
	// A closed pipe must fail the write instead of killing the process, which would leave the temporary file.
	pipe := make(chan os.Signal, 1)
	signal.Notify(pipe, syscall.SIGPIPE)
	defer signal.Stop(pipe)
	out, count := bufio.NewWriter(u.streams.Out), make(map[undo.Action]int)
	err = undo.Save(u.output, func(file io.Writer) error {
		err := store.Plan(ctx, file, r, func(c undo.Change) error {
			count[c.Action]++
			_, err := fmt.Fprintf(out, "%-6s %s\n", c.Action, u.quote(c.Key))
			return err
		})
		return cmp.Or(err, out.Flush())
	})
	u.progress.stop()
	switch {
	case errors.Is(err, rpctypes.ErrCompacted):
		return fmt.Errorf("%w; plan again with --backup", err)
	case errors.Is(err, syscall.EPIPE):
		return errors.New("standard output was closed, so no plan was saved; redirect it to a file instead")
	case err != nil:
		return err
	}
	next := "to make these changes, run: latchkey undo apply " + escape(u.output)
	if count[undo.Create]+count[undo.Update]+count[undo.Delete] == 0 {
		next = "there is nothing to apply"
	}
	_, err = fmt.Fprintf(u.streams.Out, "%d to create, %d to update, %d to delete, %d skipped (leased), %d kept (need --overwrite)\n%s\n",
		count[undo.Create], count[undo.Update], count[undo.Delete], count[undo.Skip], count[undo.Keep], next)
	if errors.Is(err, syscall.EPIPE) {
		return nil // the plan is complete
	}
	return err
}

func (u *undoer) apply(ctx context.Context, store *undo.Store, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // it was only read
	count := make(map[undo.Outcome]int)
	err = store.Apply(ctx, f, u.ignoreCompaction, func(c undo.Change, o undo.Outcome) {
		count[o]++
		if o != undo.Done {
			_, _ = fmt.Fprintln(u.streams.Out, o, u.quote(c.Key)) // the exit status reports it too
		}
	})
	u.progress.stop()
	if err != nil && len(count) == 0 && !hedge.Transient(err) && ctx.Err() == nil {
		return err
	}
	_, printed := fmt.Fprintf(u.streams.Out, "%d done, %d in conflict\n", count[undo.Done], count[undo.Conflict])
	switch {
	case err != nil:
		_, _ = fmt.Fprintln(u.streams.Err, "the plan may be partly applied; apply it again to continue")
		return err
	case count[undo.TooLarge] > 0:
		return errors.New("some changes are too large; raise the server's --max-request-bytes and apply the plan again")
	case count[undo.Conflict] > 0:
		return errors.New("the keys in conflict were written after the plan and were left alone; to return them too, plan again")
	}
	return printed
}
