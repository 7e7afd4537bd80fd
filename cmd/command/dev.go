package command

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/latchkey-db/latchkey/cmd/command/dev"
)

const devHelp = `.

The nodes are separate processes that listen on 127.0.0.1. A killed node restarts
after a few seconds. They ignore the LATCHKEY_ and ETCD_ variables.

Ctrl-C stops the cluster, and deletes its data unless you pass --dir. An existing
--dir keeps the nodes, shards and ports with which it was created.`

func devCommand(s Streams) *cobra.Command {
	c := dev.Config{Environ: s.Environ, Out: s.Out}
	cmd := &cobra.Command{
		Use: "dev", Short: "Run a local cluster with several shards, for development",
		Args: arguments(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := c.Validate(); err != nil {
				return fmt.Errorf("%w; %w", err, errUsage)
			}
			if c.Given("dir") && c.Dir == "" { // probably an unset shell variable, and the user expects to keep the data
				return fmt.Errorf("--dir is empty; %w", errUsage)
			}
			ctx, stop := cancelOnHangup(cmd.Context())
			defer stop()
			// A write to a closed pipe must fail instead of ending the process, so that Run can clean up.
			brokenPipe := make(chan os.Signal, 1)
			signal.Notify(brokenPipe, syscall.SIGPIPE)
			defer signal.Stop(brokenPipe)
			return dev.Run(ctx, c)
		},
	}
	cmd.Long = cmd.Short + devHelp
	flags := cmd.Flags()
	c.Given = flags.Changed
	flags.IntVar(&c.Nodes, "nodes", 3, "number of nodes")
	flags.IntVar(&c.Shards, "shards", 4, "number of data shards")
	flags.IntVar(&c.Port, "port", 2379, "first port; each node takes two, for clients and for peers; 0 picks free ports")
	flags.StringVar(&c.Dir, "dir", "", "keep the data and logs in this `directory` (default: a temporary one)")
	return cmd
}
