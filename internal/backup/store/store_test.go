package store

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/backup"
)

func TestDirectoryNeverOverwrites(t *testing.T) {
	d := newDirectory(filepath.Join(t.TempDir(), "new"))
	d.usage = func(string) (vfs.DiskUsage, error) { return vfs.DiskUsage{}, nil }
	if err := d.Put(t.Context(), "a", bytes.NewReader(make([]byte, 2*syncBytes)), -1); err != nil {
		t.Fatal(err)
	}
	if d.Put(t.Context(), "a", strings.NewReader("x"), 1) == nil {
		t.Error("the second put succeeded")
	}
	if info, err := os.Stat(filepath.Join(d.path, "a")); err != nil || info.Size() != 2*syncBytes || info.Mode().Perm() != 0o600 {
		t.Errorf("%+v, %v", info, err)
	}
}

func TestDirectoryLeavesRoomForTheNode(t *testing.T) {
	d := newDirectory(t.TempDir())
	content := bytes.NewReader(make([]byte, 8<<20))
	d.usage = func(string) (vfs.DiskUsage, error) {
		return vfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: 122<<20 + uint64(content.Len())}, nil
	}
	if err := d.Put(t.Context(), "a", content, -1); err == nil || content.Len() != 5<<20 {
		t.Errorf("%v with %d bytes left", err, content.Len())
	}
}

// Open sends no request.
func TestBucketNeedsExplicitSettings(t *testing.T) {
	keys := []string{"AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=hunter2"}
	for want, environ := range map[string][]string{
		"no S3 credentials": {"AWS_ENDPOINT_URL=http://127.0.0.1:1"},
		"no S3 service":     keys,
		"endpoint must be":  append([]string{"AWS_ENDPOINT_URL=http://id:hunter2@127.0.0.1:1"}, keys...),
	} {
		_, err := Open(backup.Location{Bucket: "backups"}, environ)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%v, want %s", err, want)
		}
	}
}
