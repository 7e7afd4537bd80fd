package command

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

const saveHelp = `.

The cluster can be Latchkey or etcd. The command prefers an endpoint that has a
quorum, and starts again at another one if its node fails. It shows progress on
standard error, and has no time limit while the node responds.

FILE is replaced only after the new backup has been verified and synced. Only
its owner can read it.`

var errSnapshotDamaged = errors.New("the received backup does not match its SHA-256; run the command again")

// saver runs latchkey snapshot save.
type saver struct {
	connection

	json     bool
	notes    io.Writer
	progress *progress
}

// savedBackup is the result of snapshot save.
type savedBackup struct {
	Path     string `json:"path"`
	Size     int64  `json:"size"`
	Endpoint string `json:"endpoint"`
	// Stale is set if the node could not reach a quorum.
	Stale bool `json:"stale"`
}

func saveCommand(s Streams, format *outputFormat) *cobra.Command {
	v := new(saver)
	v.keepAlive = watchKeepAlive
	cmd := &cobra.Command{
		Use: "save FILE", Short: "Save a backup of a running cluster", Args: cobra.MatchAll(arguments(1, 1), checkSavePath),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, stop := cancelOnHangup(cmd.Context())
			defer stop()
			v.notes = s.synchronized().Err
			v.progress = showProgress(v.notes)
			saved, err := v.save(ctx, args[0])
			v.progress.stop()
			if err != nil {
				return explainFailure(ctx, err)
			}
			return saved.print(s, v.json || *format == "json")
		},
	}
	cmd.Long = cmd.Short + saveHelp
	v.register(cmd, s.Environ)
	cmd.Flags().AddFlagSet(cmd.PersistentFlags()) // for group
	cmd.Flags().BoolVar(&v.json, "json", false, "print JSON")
	return cmd
}

// checkSavePath rejects what the final rename would fail on or destroy, such as a directory or a device.
func checkSavePath(_ *cobra.Command, args []string) error {
	path := args[0]
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() || path == "" || path == "-" || strings.Contains(path, "://") {
		return fmt.Errorf("cannot save to %q: give the path of a regular local file; %w", path, errUsage)
	}
	return nil
}

func (b savedBackup) print(s Streams, asJSON bool) error {
	if b.Stale {
		say(s.Err, "warning: %s could not reach a quorum, so the backup may lack the latest writes", b.Endpoint)
	}
	out := newPrinter(s.Out, asJSON)
	if asJSON {
		out.encode(b)
	} else {
		out.row("Snapshot saved at " + b.Path)
	}
	return out.flush()
}

// save creates the file, and leaves an existing one alone if it fails.
func (v *saver) save(ctx context.Context, path string) (savedBackup, error) {
	target := path
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		target = resolved
	}
	f, err := os.CreateTemp(filepath.Dir(target), filepath.Base(target)+".part-")
	if err != nil {
		return savedBackup{}, fmt.Errorf("create the backup: %w", err)
	}
	defer func() { _ = os.Remove(f.Name()) }() // a leftover blocks no later run
	saved, err := v.fetch(ctx, f)
	if err == nil {
		v.progress.set("syncing " + escape(path))
		err = f.Sync()
	}
	if err := cmp.Or(err, f.Close()); err != nil {
		return saved, err
	}
	if err := os.Rename(f.Name(), target); err != nil {
		return saved, err
	}
	saved.Path = path
	return saved, fsync.Dir(vfs.Default, filepath.Dir(target))
}

// fetch writes a verified backup to f. It tries each endpoint at most once.
func (v *saver) fetch(ctx context.Context, f *os.File) (savedBackup, error) {
	if err := v.requireOneCluster(ctx); err != nil {
		return savedBackup{}, err
	}
	for left := v.addresses(); ; {
		v.progress.set("connecting")
		node, err := v.chooseNode(ctx, left)
		if err != nil {
			return savedBackup{}, err
		}
		var sum trailerCheck
		err = node.download(ctx, io.MultiWriter(f, &sum), v.progress)
		_ = node.etcd.Close() // the stream has ended
		if err == nil {
			return savedBackup{Size: sum.size, Endpoint: node.endpoints, Stale: node.stale}, sum.verify()
		}
		left = slices.DeleteFunc(left, func(address string) bool { return address == node.endpoints })
		if len(left) == 0 || ctx.Err() != nil || !hedge.Transient(err) && !errors.Is(err, errNoAnswer) {
			return savedBackup{}, err
		}
		say(v.notes, "%s failed, so the backup starts again at another endpoint: %v", node.endpoints, withoutCode(err))
		if _, err := f.Seek(0, io.SeekStart); err != nil {
			return savedBackup{}, err
		}
		if err := f.Truncate(0); err != nil {
			return savedBackup{}, err
		}
	}
}

// trailerCheck verifies that a stream ends with the SHA-256 of the bytes before, as Latchkey's and etcd's snapshots do.
type trailerCheck struct {
	size int64
	sum  hash.Hash
	// tail is the last bytes, which sum has not seen.
	tail []byte
}

// Write never fails.
func (c *trailerCheck) Write(b []byte) (int, error) {
	if c.sum == nil {
		c.sum = sha256.New()
	}
	c.size, c.tail = c.size+int64(len(b)), append(c.tail, b...)
	if body := len(c.tail) - sha256.Size; body > 0 {
		c.sum.Write(c.tail[:body])
		c.tail = c.tail[:copy(c.tail, c.tail[body:])]
	}
	return len(b), nil
}

func (c *trailerCheck) verify() error {
	if c.size <= sha256.Size || !bytes.Equal(c.sum.Sum(nil), c.tail) {
		return errSnapshotDamaged
	}
	return nil
}
