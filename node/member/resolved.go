package member

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/router"
)

const (
	// resolvedFormat is part of the checksum, so a node ignores a file of another format.
	resolvedFormat = 1
	// resolvedInterval is the shortest time between two writes of a ResolvedFile.
	resolvedInterval = time.Second
	// maxResolvedBytes is far more than a ResolvedFile of a full shard map takes.
	maxResolvedBytes = 1 << 20
)

// ResolvedFile keeps the resolved revisions of idle shards for a restart without a quorum. It is never fsynced: if it is
// old, damaged or missing, serializable reads only return an older state. The zero value keeps nothing.
type ResolvedFile struct {
	FS   vfs.FS
	Path string
}

// resolvedSum returns the checksum that precedes the file's JSON. It covers the format and the cluster's ID.
func resolvedSum(cluster uint64, body []byte) [sha256.Size]byte {
	return sha256.Sum256(fmt.Appendf(nil, "%d/%d%s", resolvedFormat, cluster, body))
}

// load returns the file's contents, or nil if they are unusable.
func (f ResolvedFile) load(cluster uint64) (shards map[uint64]router.Idle) {
	if f.FS == nil {
		return nil
	}
	file, err := f.FS.Open(f.Path)
	if err != nil {
		return nil
	}
	defer func() { _ = file.Close() }()
	all, err := io.ReadAll(io.LimitReader(file, maxResolvedBytes))
	if err != nil || len(all) < sha256.Size {
		return nil
	}
	if body := all[sha256.Size:]; resolvedSum(cluster, body) != [sha256.Size]byte(all) || json.Unmarshal(body, &shards) != nil {
		return nil
	}
	return shards
}

func (f ResolvedFile) save(cluster uint64, shards map[uint64]router.Idle) error {
	body, err := json.Marshal(shards)
	if err != nil {
		return err
	}
	file, err := f.FS.Create(f.Path+".tmp", vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	sum := resolvedSum(cluster, body)
	_, err = file.Write(append(sum[:], body...))
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	return f.FS.Rename(f.Path+".tmp", f.Path)
}

// saveResolved updates the ResolvedFile after changes, and a last time when ctx ends.
func (m *Member) saveResolved(ctx context.Context) {
	var saved map[uint64]router.Idle
	save := func() {
		shards := m.Router.IdleShards()
		if m.c.Resolved.FS == nil || maps.Equal(shards, saved) {
			return
		}
		if err := m.c.Resolved.save(m.Cluster.ClusterID(), shards); err != nil {
			m.log.Debug("cannot save the resolved revisions", slog.Any("error", err))
			return
		}
		saved = shards
	}
	periodic.Run(ctx, resolvedInterval, save)
	save()
}
