package command

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-db/latchkey/cmd/command/migrate"
)

const (
	// migrateSettle is the server's default request timeout.
	migrateSettle = 7 * time.Second
	switchFlag    = "switch-time"
)

// migrator holds the flags of the migrate command.
type migrator struct {
	connection

	to, stoppedFile string
	rehearse        bool
	switchTime      time.Duration
}

func migrateCommand(s Streams) *cobra.Command {
	m := &migrator{}
	cmd := &cobra.Command{
		Use: "migrate FILE", Short: "Freeze an etcd or Latchkey cluster and save a snapshot for the other kind", Args: arguments(1, 1),
		Long: `Freeze an etcd or Latchkey cluster and save a snapshot for the other kind.

--endpoints must list every member of the old cluster, which then refuses all
writes. The command renews its leases, and exits with 0 after you have stopped
it. Start the new cluster only then. See docs/operate/migration.md.

With --rehearse, the command freezes nothing. It prints the expected pauses, and
exits with 1 if a lease is too short for them.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case m.to != "latchkey" && m.to != "etcd":
				return fmt.Errorf("--to must be latchkey or etcd; %w", errUsage)
			case m.switchTime < 0 || m.switchTime > time.Hour:
				return fmt.Errorf("--%s must be between 0 and 1h; %w", switchFlag, errUsage)
			case cmd.Flags().Changed(switchFlag) && !m.rehearse:
				return fmt.Errorf("--%s requires --rehearse; %w", switchFlag, errUsage)
			}
			ctx, stop := cancelOnHangup(cmd.Context())
			defer stop()
			return m.run(ctx, args[0], s.synchronized())
		},
	}
	m.register(cmd, s.Environ)
	cmd.Flags().StringVar(&m.to, "to", "", "`kind` of the new cluster: latchkey or etcd (required)")
	cmd.Flags().StringVar(&m.stoppedFile, "stopped-file", "", "wait for this `file` instead of refused connections; create it after all old members have stopped")
	cmd.Flags().BoolVar(&m.rehearse, "rehearse", false, "check the cluster and estimate the pauses, without freezing it")
	cmd.Flags().DurationVar(&m.switchTime, switchFlag, 2*time.Second, "for --rehearse, the time that you need to stop the old members and start the new ones")
	return cmd
}

func (m *migrator) run(ctx context.Context, path string, s Streams) error {
	etcd, err := m.open(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = etcd.Close() }()
	progress := showProgress(s.Err)
	defer progress.stop()
	config := migrate.Config{
		Client: etcd, Timeout: m.commandTimeout, Settle: migrateSettle, ToEtcd: m.to == "etcd", Path: path, Probe: migrate.Probe, StoppedFile: m.stoppedFile,
		Say:      func(text string) { _, _ = fmt.Fprintln(s.Err, escape(text)) },
		Progress: func(step string) { progress.set(escape(step)) },
	}
	if !m.rehearse {
		return explainFailure(ctx, migrate.Run(ctx, config))
	}
	forecast, err := migrate.Rehearse(ctx, config, migrate.Rehearsal{Restore: restoreQuietly, Switch: m.switchTime})
	progress.stop()
	if err != nil {
		return explainFailure(ctx, err)
	}
	return printForecast(s.Out, forecast)
}
