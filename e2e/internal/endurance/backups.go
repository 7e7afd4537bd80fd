package endurance

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

const (
	keptBackups = 3
	// emptyBackupAge is how long pruning spares an upload without a header, which a crashed leader can leave.
	emptyBackupAge = time.Hour
)

// checkBackups waits until the old backups are pruned, and verifies the newest.
func (c *Cluster) checkBackups(since time.Time) {
	var newest string
	c.await(func(context.Context) (err error) {
		newest, err = newestBackup(c.path("backups"), since)
		return err
	})
	c.Command("snapshot", "status", newest)
}

// newestBackup fails unless dir has only the kept backups, all written after since, and recent empty uploads.
func newestBackup(dir string, since time.Time) (path string, _ error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}
	var kept []string
	for _, f := range files {
		info, err := f.Info()
		if err != nil {
			return "", err
		}
		if filepath.Ext(f.Name()) == ".db" && info.Size() == 0 && time.Since(info.ModTime()) < emptyBackupAge {
			continue
		}
		if info.ModTime().Before(since) {
			return "", fmt.Errorf("%s, of %d bytes, was not pruned", f.Name(), info.Size())
		}
		kept = append(kept, f.Name())
	}
	if len(kept) != 2*keptBackups {
		return "", fmt.Errorf("want %d backups and their checksums, got %v", keptBackups, kept)
	}
	return filepath.Join(dir, kept[len(kept)-2]), nil
}
