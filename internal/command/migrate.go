package command

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-db/latchkey/internal/command/migrate"
)

// migrateSettle is the server's default request timeout.
const migrateSettle = 7 * time.Second

func migrateCommand(s Streams) *cobra.Command {
	var (
		c  connection
		to string
	)
	cmd := &cobra.Command{
		Use: "migrate FILE", Short: "Freeze an etcd or Latchkey cluster and save a snapshot for the other kind", Args: arguments(1, 1),
		Long: `Freeze an etcd or Latchkey cluster and save a snapshot for the other kind.

--endpoints must list every member of the old cluster, which then refuses all
writes. The command renews its leases, and exits with 0 after you have stopped
it. Start the new cluster only then. See docs/migration.md.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if to != "latchkey" && to != "etcd" {
				return fmt.Errorf("--to must be latchkey or etcd; %w", errUsage)
			}
			ctx, stop := cancelOnHangup(cmd.Context())
			defer stop()
			etcd, err := c.open(ctx)
			if err != nil {
				return err
			}
			defer func() { _ = etcd.Close() }()
			return explainFailure(ctx, migrate.Run(ctx, migrate.Config{
				Client: etcd, Timeout: c.commandTimeout, Settle: migrateSettle, ToEtcd: to == "etcd", Path: args[0], Stopped: migrate.Refuses,
				Say: func(text string) { _, _ = fmt.Fprintln(s.Err, escape(text)) },
			}))
		},
	}
	c.register(cmd, s.Environ)
	cmd.Flags().StringVar(&to, "to", "", "`kind` of the new cluster: latchkey or etcd (required)")
	return cmd
}
