package command

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/datadir"
)

const (
	retryFlag = "retry"
	// retryVariable lets the chart's Job also run an image that lacks the flag.
	retryVariable = "LATCHKEY_RESTORE_RETRY"
)

// readVariables sets omitted flags from the environment. An ignored token would leave the cluster with the public default.
func (f *restoreFlags) readVariables(environ []string) error {
	for _, v := range []struct{ name, flag string }{
		{"LATCHKEY_INITIAL_CLUSTER_TOKEN", tokenFlag}, {"ETCD_INITIAL_CLUSTER_TOKEN", tokenFlag}, {retryVariable, retryFlag},
	} {
		for _, entry := range environ {
			if value, ok := strings.CutPrefix(entry, v.name+"="); ok && value != "" && !f.set.Changed(v.flag) && f.set.Set(v.flag, value) != nil {
				return fmt.Errorf("%s has an invalid value; %w", v.name, errUsage)
			}
		}
	}
	for _, name := range []string{"LATCHKEY_INITIAL_CLUSTER_TOKEN", "ETCD_INITIAL_CLUSTER_TOKEN"} {
		if slices.Contains(environ, name+"=") && !f.set.Changed(tokenFlag) {
			return fmt.Errorf("%s is empty; set it to a long random token; %w", name, errUsage)
		}
	}
	return nil
}

// attempt calls restore, which fills dir from the backup at source. With --retry, it first discards an earlier attempt.
func (f *restoreFlags) attempt(source, dir string, restore func() error) error {
	if !f.retry {
		return explainOccupied(restore(), "--"+retryFlag+" replaces an earlier restore on which no node has started")
	}
	from, errFrom := os.Stat(source)
	earlier, errEarlier := os.Stat(datadir.BackupIn(vfs.Default, dir))
	if errFrom == nil && errEarlier == nil && os.SameFile(from, earlier) {
		return fmt.Errorf("--%s would delete %s; copy it out of the data directory first", retryFlag, source)
	}
	lock, err := datadir.DiscardRestore(vfs.Default, dir)
	if err != nil {
		return err
	}
	return errors.Join(explainOccupied(restore(), "--"+retryFlag+" keeps it, because a node has started there or it holds other files"), lock.Close())
}

// explainOccupied adds a hint to the error for a data directory that is not empty.
func explainOccupied(err error, hint string) error {
	if errors.Is(err, datadir.ErrNotEmpty) {
		return fmt.Errorf("%w (%s)", err, hint)
	}
	return err
}
