package command

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/latchkey-db/latchkey/api/admin"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// placer runs the subcommands of latchkey placement.
type placer struct {
	sharder

	// settings are those that the flags of placement set give.
	settings latchkeyv1.SetPlacementRequest
	noWait   bool
}

type placementStatus = latchkeyv1.PlacementStatus

const statusHelp = `

The figures cover the last ten seconds. A dash means that one is unknown.

  GROUP          Nodes with the same number hold the same shards.
  WRITES/S       As in latchkey shard list. A node's is the sum of its replicas.
  CPU            The node's use of the cores that it may use. A container's limit
                 or GOMAXPROCS lowers their number.
  WRITE LATENCY  The mean time that the shard's leader takes to queue and commit a
                 write. It omits the way to the leader, and any wait for a lock.`

// drainPoll is the time between two looks at a draining node.
const drainPoll = time.Second

func placementCommand(s Streams) *cobra.Command {
	s = s.synchronized()
	p := &placer{notes: s.Err}
	placement := &cobra.Command{Use: "placement", Short: "Show and configure the placement of replicas and automatic sharding"}
	p.register(placement, s.Environ)
	placement.PersistentFlags().BoolVar(&p.json, "json", false, "print the HTTP API's JSON")
	command := func(use, short string, run func(context.Context, []string) (*placementStatus, error), show func(*placementStatus)) *cobra.Command {
		args := strings.Count(use, " ")
		return &cobra.Command{Use: use, Short: short, Args: arguments(args, args), RunE: p.shown(s, run, show), ValidArgsFunction: cobra.NoFileCompletions}
	}
	pause := func(paused bool) func(context.Context, []string) (*placementStatus, error) {
		return func(ctx context.Context, _ []string) (*placementStatus, error) {
			p.settings.Paused = &paused
			return p.set(ctx, nil)
		}
	}
	set := command("set", "Change the replication factor, automatic sharding or their thresholds", p.set, p.showSettings)
	set.Long = set.Short + ".\n\nSettings without a flag keep their values. For a time or a threshold, 0 restores\nthe default."
	set.PreRunE = p.settingFlags(set.Flags())
	drain := command("drain NODE", "Move all replicas away from a node", p.drain, p.showNodes)
	drain.Long = drain.Short + ".\n\nNODE is a name or a hexadecimal member ID. The command returns when the node has\nno replicas left. The drain continues if the command is interrupted."
	drain.Flags().BoolVar(&p.noWait, "no-wait", false, "return as soon as the drain has started")
	status := command("status", "Show the settings, the load of nodes and shards, the running steps and any problems", p.status, p.showStatus)
	status.Long = status.Short + "." + statusHelp
	return group(placement,
		status,
		command("plan", "Show the next steps, and why any nodes add no capacity", p.status, p.showPlan),
		set,
		command("pause", "Start no more moves, splits or merges, not even repairs", pause(true), p.showSettings),
		command("resume", "Undo pause", pause(false), p.showSettings),
		drain,
		command("undrain NODE", "Let a drained node hold replicas again", p.undrain, p.showNodes),
	)
}

// settingFlags registers the flags of placement set, and returns the function that reads them.
func (p *placer) settingFlags(flags *pflag.FlagSet) func(*cobra.Command, []string) error {
	factor := flags.Int32("replication-factor", 0, "replicas of each shard; 0 for every node")
	voters := flags.Int32("system-voters", 0, "members that vote in the system shard: an odd number from 3, or 0 for every node")
	leaders := flags.String("preferred-leaders", "", `zones and nodes that should lead, best first, such as node=n1,zone=east; "" for none`)
	auto := flags.String("auto-shard", "", "split and merge shards by load and size: on or off")
	deadAfter := flags.Duration("dead-after", 0, "silence after which a node's replicas are replaced (initially 5m)")
	window := flags.Duration("window", 0, "period over which load is averaged; scales the other delays (initially 1m)")
	load := flags.Int64("split-load", 0, "writes per second from which a shard is split to use more nodes (initially 500)")
	size := flags.String("split-size", "", "size of current data above which a shard is split (initially 256MiB)")
	return func(*cobra.Command, []string) error {
		bytes, err := humanize.ParseBytes(*size)
		switch {
		case flags.Changed("split-size") && (err != nil || bytes > math.MaxInt64):
			return fmt.Errorf("invalid --split-size %q: give a size such as 256MiB; %w", *size, errUsage)
		case flags.Changed("auto-shard") && *auto != "on" && *auto != "off":
			return fmt.Errorf("invalid --auto-shard %q: give on or off; %w", *auto, errUsage)
		case *deadAfter%time.Second != 0 || *window%time.Second != 0:
			return fmt.Errorf("--dead-after and --window must be whole seconds; %w", errUsage)
		}
		r := &p.settings
		r.ReplicationFactor, r.AutoShard = given(flags, "replication-factor", *factor), given(flags, "auto-shard", *auto == "on")
		r.DeadAfterSeconds, r.WindowSeconds = given(flags, "dead-after", int64(deadAfter.Seconds())), given(flags, "window", int64(window.Seconds()))
		r.SplitWritesPerSecond, r.SplitBytes = given(flags, "split-load", *load), given(flags, "split-size", int64(min(bytes, math.MaxInt64)))
		r.SystemVoters, r.PreferredLeaders = given(flags, "system-voters", *voters), given(flags, "preferred-leaders", *leaders)
		if r.String() == "" {
			return fmt.Errorf("give at least one setting; %w", errUsage)
		}
		return nil
	}
}

// given returns a flag's value, or nil if the flag was not given.
func given[T any](flags *pflag.FlagSet, name string, value T) *T {
	if !flags.Changed(name) {
		return nil
	}
	return &value
}

// shown wraps a subcommand with the setup of its client, and prints the status that it returns.
func (p *placer) shown(s Streams, run func(context.Context, []string) (*placementStatus, error), show func(*placementStatus)) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return p.withClient(cmd.Context(), s, func(ctx context.Context) error {
			status, err := run(ctx, args)
			switch {
			case err != nil:
				return explainShardError(err)
			case p.json:
				p.out.encode(admin.StatusOf(status))
			default:
				show(status)
			}
			err = p.out.flush()
			if status.GetStale() && !p.json {
				p.note("warning: the node could not reach the node that runs placement, so this is its own view and may be out of date")
			}
			return err
		})
	}
}

func (p *placer) status(ctx context.Context, _ []string) (*placementStatus, error) {
	return p.current(ctx, func(ctx context.Context) (*placementStatus, error) {
		return p.calls.GetPlacement(ctx, new(latchkeyv1.GetPlacementRequest), anySize)
	})
}

// changeTime is how long a change may take beyond the command timeout: the server waits for the nodes'
// reports before it rejects an unsafe one.
const changeTime = 5 * time.Second

// change sends a request once, so that no duplicate can undo a later change.
func (p *placer) change(ctx context.Context, send func(context.Context) (*placementStatus, error)) (*placementStatus, error) {
	return p.once(ctx, "the change may have been made; check with latchkey placement status", func() (*placementStatus, error) {
		ctx, cancel := context.WithTimeout(ctx, p.commandTimeout+changeTime)
		defer cancel()
		return send(ctx)
	})
}

func (p *placer) set(ctx context.Context, _ []string) (*placementStatus, error) {
	status, err := p.change(ctx, func(ctx context.Context) (*placementStatus, error) {
		return p.calls.SetPlacement(ctx, &p.settings, anySize)
	})
	if factor := p.settings.GetReplicationFactor(); err == nil && (factor == 1 || factor == 2) {
		p.note(fmt.Sprintf("warning: with a replication factor of %d, a shard does not survive the loss of any of its nodes; use 3 or more to tolerate a failure", factor))
	}
	return status, err
}

func (p *placer) undrain(ctx context.Context, args []string) (*placementStatus, error) {
	return p.change(ctx, func(ctx context.Context) (*placementStatus, error) {
		return p.calls.Drain(ctx, &latchkeyv1.DrainRequest{Node: args[0], Cancel: true}, anySize)
	})
}

func (p *placer) drain(ctx context.Context, args []string) (*placementStatus, error) {
	status, err := p.change(ctx, func(ctx context.Context) (*placementStatus, error) {
		return p.calls.Drain(ctx, &latchkeyv1.DrainRequest{Node: args[0]}, anySize)
	})
	progress := showProgress(p.notes)
	defer progress.stop()
	for err == nil && !p.noWait {
		line, done, failed := drainProgress(status, args[0])
		if done || failed != nil {
			return status, failed
		}
		progress.announce(escape(line))
		if !timing.Sleep(ctx, drainPoll) {
			return nil, errors.New("interrupted; the drain continues")
		}
		// The drain goes on while nodes fail, and so does the wait.
		if next, failed := p.status(ctx, nil); failed == nil {
			status = next
		} else if ctx.Err() == nil {
			p.note(escape(fmt.Sprintf("cannot get the status: %v; retrying", explainShardError(failed))))
		}
	}
	return status, err
}

// drainProgress describes a draining node.
func drainProgress(status *placementStatus, name string) (line string, done bool, _ error) {
	nodes := status.GetNodes()
	i := slices.IndexFunc(nodes, func(n *latchkeyv1.PlacementNode) bool { return n.GetName() == name })
	if id, err := strconv.ParseUint(name, 16, 64); i < 0 && err == nil {
		i = slices.IndexFunc(nodes, func(n *latchkeyv1.PlacementNode) bool { return n.GetMemberId() == id })
	}
	switch {
	case status.GetStale():
		return "waiting for the node that runs placement", false, nil
	case i < 0 || nodes[i].GetReplicas() == 0:
		return "", true, nil
	case nodes[i].GetRole() != "draining" && nodes[i].GetRole() != "leaving":
		return "", false, errors.New("the drain was cancelled")
	}
	line = fmt.Sprintf("replicas left on %s: %d", nodes[i].GetName(), nodes[i].GetReplicas())
	for _, step := range status.GetPlan() {
		if step.GetFrom() == nodes[i].GetName() && step.GetWait() != "" {
			return line + " (waiting: " + step.GetWait() + ")", false, nil
		}
	}
	return strings.Join(append([]string{line}, status.GetWarnings()...), "; "), false, nil
}
