package config

import (
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// maxBackups bounds each --backup-keep flag, and with it the size of a listing.
const maxBackups = 10_000

// Backup holds the settings of scheduled backups.
type Backup struct {
	// To is the destination; nil turns backups off.
	To       *backup.Location
	Interval time.Duration
	Keep     int
	// KeepDaily and KeepWeekly count the days and weeks whose newest backup is kept too.
	KeepDaily, KeepWeekly int
	// AutoRestore lets empty nodes restore from To, after all have been empty for RestoreGrace.
	AutoRestore  bool
	RestoreGrace time.Duration
}

func (c *Config) backupOptions() []option {
	return []option{
		{name: "backup-url", value: text(&c.backupURL), help: "Destination of scheduled backups, the same on every node: a directory, or s3://BUCKET/PREFIX?endpoint=URL&region=REGION with credentials in the AWS_ variables, or from instance metadata if you add &credentials=instance (default: no backups)"},
		{name: "backup-interval", value: duration(&c.Backup.Interval), help: "Time between scheduled backups; at least 1s"},
		{name: "backup-keep", value: number(&c.Backup.Keep, 1, maxBackups), help: "Number of most recent scheduled backups to keep"},
		{name: "backup-keep-daily", value: number(&c.Backup.KeepDaily, 0, maxBackups), help: "Also keep the newest backup of each of this many days (UTC)"},
		{name: "backup-keep-weekly", value: number(&c.Backup.KeepWeekly, 0, maxBackups), help: "Also keep the newest backup of each of this many weeks (Monday to Sunday, UTC)"},
		{name: "auto-restore", value: toggle(&c.Backup.AutoRestore), help: "Restore the newest intact backup in --backup-url if every node of --initial-cluster is empty; requires the state auto"},
		{name: "auto-restore-grace", value: duration(&c.Backup.RestoreGrace), help: "How long all nodes must have been empty before an automatic restore; set it above the longest TTL of a lock"},
	}
}

func (c *Config) finishBackup() error {
	switch {
	case c.Backup.AutoRestore && (c.backupURL == "" || c.ClusterState != AutoCluster):
		return errors.New("--auto-restore requires --backup-url and --initial-cluster-state=auto")
	case c.backupURL == "":
		return nil
	}
	to, err := backup.ParseLocation(c.backupURL)
	if err != nil {
		return fmt.Errorf("invalid --backup-url: %w", err)
	}
	if c.Backup.Interval < time.Second {
		return errors.New("--backup-interval must be at least 1s; to turn backups off, omit --backup-url")
	}
	c.Backup.To = &to
	return nil
}
