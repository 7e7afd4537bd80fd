package command

import (
	"errors"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/format/quota"
)

func snapshotCommand(s Streams) *cobra.Command {
	var (
		f      restoreFlags
		asJSON bool
		format = outputFormat("table")
	)
	snapshot := &cobra.Command{
		Use:   "snapshot",
		Short: "Save, verify and restore backups",
		Long: `Save, verify and restore backups.

A backup comes from "latchkey snapshot save" or "etcdctl snapshot save", of
Latchkey or etcd, or from "latchkey recover".

BACKUP is a file or an s3:// URL. The directory or prefix of the server's
--backup-url selects the newest scheduled backup there.`,
	}
	snapshot.PersistentFlags().BoolVar(&f.skipHash, "skip-hash-check", false, "accept a database file copied from etcd, which has no SHA-256 trailer")
	snapshot.PersistentFlags().VarP(&format, "write-out", "w", "output format of status and save: table, json, simple or fields")
	status := &cobra.Command{
		Use: "status BACKUP", Short: "Verify a backup and summarize its contents", Args: arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			from, err := verifyBackup(cmd.Context(), args[0], f.skipHash, s)
			if err != nil {
				return err
			}
			p := newPrinter(s.Out, asJSON || format == "json")
			var quotas []quota.Quota
			if o, ok := from.(*own); ok {
				quotas = o.quotas
			}
			p.summaryOf(from.Summary(), quotas, format)
			return errors.Join(p.flush(), from.Close())
		},
	}
	status.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	restore := &cobra.Command{
		Use: "restore BACKUP", Short: "Create the data directory of a new cluster's node from a backup", Args: arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error { return f.restore(cmd.Context(), args[0], s) },
	}
	f.flags(restore.Flags())
	return group(snapshot, saveCommand(s, &format), status, restore)
}

// outputFormat is the value of etcdutl's --write-out.
type outputFormat string

// String returns the format's name.
func (f *outputFormat) String() string { return string(*f) }

// Type names the value in the help text.
func (*outputFormat) Type() string { return "format" }

// Set selects a format by name.
func (f *outputFormat) Set(name string) error {
	if !slices.Contains([]string{"table", "json", "simple", "fields"}, name) {
		return errors.New("must be table, json, simple or fields")
	}
	*f = outputFormat(name)
	return nil
}

// summaryOf prints what a backup holds, by the names that etcdutl has for it.
func (p *printer) summaryOf(b backup.Summary, quotas []quota.Quota, format outputFormat) {
	if p.json != nil {
		p.encode(struct {
			Hash     uint32 `json:"hash"`
			Revision int64  `json:"revision"`
			Keys     int    `json:"totalKey"`
			Size     int64  `json:"totalSize"`
			Version  string `json:"version"`
			Leases   int    `json:"leases"`
			Users    int    `json:"users"`
			Roles    int    `json:"roles"`
			Bump     int64  `json:"bumpRevision,omitempty"`

			Layout *backup.Layout `json:"layout,omitempty"`
			Quotas []quota.Quota  `json:"quotas,omitempty"`
		}{b.Hash, b.Revision, b.Keys, b.Size, b.Version, b.Leases, b.Users, b.Roles, b.Bump, b.Layout, quotas})
		return
	}
	switch format {
	case "simple":
		p.row(fmt.Sprintf("%x, %d, %d, %s, %s", b.Hash, b.Revision, b.Keys, humanize.Bytes(uint64(b.Size)), b.Version))
		return
	case "fields":
		for _, field := range [][2]any{{"Hash", b.Hash}, {"Revision", b.Revision}, {"Keys", b.Keys}, {"Size", b.Size}, {"Version", b.Version}} {
			p.row(fmt.Sprintf("%q : %v", field[0], field[1]))
		}
		return
	}
	p.columns("HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION", "LEASES", "USERS", "ROLES")
	p.row(fmt.Sprintf("%x", b.Hash), b.Revision, b.Keys, humanize.Bytes(uint64(b.Size)), b.Version, b.Leases, b.Users, b.Roles)
	if b.Bump > 0 {
		p.row(fmt.Sprintf("recovered from data directories: a restore bumps the revision by at least %d and marks earlier revisions as compacted", b.Bump))
	}
	p.note(p.flush())
	if b.Layout != nil {
		p.layout(b.Layout.Splits, b.Layout.Placement)
	}
	for _, q := range quotas {
		p.quota(q)
	}
}
