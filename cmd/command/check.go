package command

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

const checkHelp = `.

The command probes every replica, and prints each problem with its remedy. It
needs no quorum. It exits with 0 if the cluster is healthy, and otherwise with 1.

With --stop it exits with 0 if every shard on those nodes keeps a quorum of
caught-up voters without them, even if the cluster has other problems.`

// surveyTime is how long a check may take beyond the command timeout: the server waits for silent nodes.
const surveyTime = 10 * time.Second

// checker runs latchkey check.
type checker struct {
	connection

	json    bool
	request latchkeyv1.CheckClusterRequest
}

func checkCommand(s Streams) *cobra.Command {
	c := &checker{awaitStragglers: true}
	cmd := &cobra.Command{
		Use: "check", Short: "Check that the cluster is healthy, or that a node or zone can be stopped",
		Args: arguments(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			result, err := c.check(cmd.Context())
			if err != nil {
				return explainShardError(err)
			}
			if err := c.show(newPrinter(s.Out, c.json), result); err != nil || result.GetOk() {
				return err
			}
			return &exitError{code: exitFailed}
		},
	}
	cmd.Long = cmd.Short + checkHelp
	c.register(cmd, s.Environ)
	cmd.Flags().BoolVar(&c.json, "json", false, "print JSON")
	cmd.Flags().StringArrayVar(&c.request.Stop, "stop", nil, "check that this `NODE|ZONE` can be stopped now; repeat for several at once")
	return cmd
}

// check prefers the result of a node that has a quorum.
func (c *checker) check(ctx context.Context) (*latchkeyv1.ClusterCheck, error) {
	etcd, err := c.open(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = etcd.Close() }()
	c.commandTimeout += surveyTime
	send := func(ctx context.Context) (*latchkeyv1.ClusterCheck, error) {
		return latchkeyv1.NewChecksClient(etcd.ActiveConnection()).CheckCluster(ctx, &c.request, anySize)
	}
	result, err := c.connection.request(ctx, send)
	if result.GetStale() && !c.anyHasLeader(ctx) {
		return result, err // another survey would wait for the same silent nodes
	}
	return c.preferCurrent(ctx, send, result, err)
}

// anyHasLeader reports whether some endpoint responds promptly and knows a leader.
func (c *checker) anyHasLeader(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, diagnosisTime)
	defer cancel()
	var found atomic.Bool
	var pings sync.WaitGroup
	for _, address := range c.addresses() {
		pings.Go(func() {
			if !hedge.Transient(c.ping(ctx, address)) {
				found.Store(true)
				cancel()
			}
		})
	}
	pings.Wait()
	return found.Load()
}

func (c *checker) show(out *printer, result *latchkeyv1.ClusterCheck) error {
	if c.json {
		out.encodeMessage(result)
		return out.flush()
	}
	section := func(label string, findings []*latchkeyv1.Finding) {
		for _, f := range findings {
			out.row(label + ": " + f.GetText())
			out.row("  Remedy: " + f.GetRemedy())
		}
	}
	section("Warning", result.GetWarnings())
	section("Problem", result.GetProblems())
	section("Blocker", result.GetBlockers())
	if voters := result.GetSystemVoters(); len(voters) > 0 {
		out.row(fmt.Sprintf("The system shard's voters are %s. It stops if %d of them are down at once.", strings.Join(voters, ","), (len(voters)+1)/2))
	}
	verb := "is not"
	if result.GetOk() {
		verb = "is"
	}
	if nodes := result.GetStopping(); len(nodes) > 0 {
		out.row("It " + verb + " safe to stop " + strings.Join(nodes, ",") + " now.")
	} else {
		out.row("The cluster " + verb + " healthy.")
	}
	return out.flush()
}
