package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/natural"
)

// memberAdmin runs the subcommands of latchkey member.
type memberAdmin struct {
	connection

	members latchkeyv1.MembersClient
	cluster pb.ClusterClient
	// redirect replaces the client's endpoints.
	redirect func(endpoints ...string)
	// from is the flag of member scale.
	from uint8
	// json is the flag of member list.
	json bool
	// out receives results, and notes progress and warnings.
	out, notes io.Writer
}

type memberList = latchkeyv1.MemberList

const memberRemoveHelp = `.

MEMBER is a name or a hexadecimal ID. The command removes one member at a time,
shows progress on standard error, and has no time limit. Stop a node only after
the command has reported its removal. If the command is interrupted, the current
removal continues; run the command again to wait for it.

A removed name cannot join automatically until latchkey member allow.`

const memberScaleHelp = `.

The nodes are named NAME-0, NAME-1 and so on. The command removes the members
numbered COUNT or higher, and allows the lower numbers to join. Run it before
you change the number of nodes. It starts and stops no node, and leaves members
with other names alone.`

func memberCommand(s Streams) *cobra.Command {
	s = s.synchronized()
	m := &memberAdmin{out: s.Out, notes: s.Err}
	m.keepAlive = watchKeepAlive
	member := &cobra.Command{Use: "member", Short: "List members, remove them safely, and let removed nodes join again"}
	m.register(member, s.Environ)
	command := func(use, short string, args cobra.PositionalArgs, run func(context.Context, *memberList, []string) error) *cobra.Command {
		return &cobra.Command{Use: use, Short: short, Args: args, RunE: m.listed(run), ValidArgsFunction: cobra.NoFileCompletions}
	}
	list := command("list", "List the members and the excluded names", arguments(0, 0), m.show)
	list.Flags().BoolVar(&m.json, "json", false, "print JSON")
	remove := command("remove MEMBER...", "Drain and remove members, and wait until they are gone", arguments(1, math.MaxInt), m.removeNamed)
	allow := command("allow NAME...", "Let removed nodes join automatically again", arguments(1, math.MaxInt), m.allow)
	scale := command("scale NAME COUNT", "Prepare the cluster for another number of nodes", cobra.MatchAll(arguments(2, 2), checkCount), m.scale)
	scale.Flags().Uint8Var(&m.from, "from", 0, "present `count` of nodes; surplus nodes that have not joined yet are excluded too")
	list.Aliases, remove.Long, scale.Long = []string{"ls"}, remove.Short+memberRemoveHelp, scale.Short+memberScaleHelp
	return group(member, list, remove, allow, scale)
}

func checkCount(_ *cobra.Command, args []string) error {
	if count, err := strconv.Atoi(args[1]); err != nil || count < 1 {
		return fmt.Errorf("invalid count %q: give a number of at least 1; %w", args[1], errUsage)
	}
	return nil
}

// listed wraps a subcommand with the setup of its client and a first list of the members.
func (m *memberAdmin) listed(run func(context.Context, *memberList, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		etcd, err := m.open(cmd.Context())
		if err != nil {
			return err
		}
		defer func() { _ = etcd.Close() }()
		m.members, m.cluster, m.redirect = latchkeyv1.NewMembersClient(etcd.ActiveConnection()), pb.NewClusterClient(etcd.ActiveConnection()), etcd.SetEndpoints
		list, err := m.list(cmd.Context())
		if err != nil {
			return explainShardError(err)
		}
		if list.GetStale() {
			say(m.notes, "warning: the node could not reach a quorum, so its list of members may be out of date")
		}
		return run(cmd.Context(), list, args)
	}
}

// list returns the members in the order of their names, with n2 before n10.
func (m *memberAdmin) list(ctx context.Context) (*memberList, error) {
	list, err := m.current(ctx, func(ctx context.Context) (*memberList, error) {
		return m.members.ListMembers(ctx, new(latchkeyv1.ListMembersRequest), anySize)
	})
	slices.SortStableFunc(list.GetMembers(), func(a, b *latchkeyv1.Member) int { return natural.Compare(a.GetName(), b.GetName()) })
	return list, err
}

func (m *memberAdmin) show(_ context.Context, list *memberList, _ []string) error {
	out := newPrinter(m.out, m.json)
	if m.json {
		out.encodeMessage(list)
		return out.flush()
	}
	out.columns("NAME", "ID", "STATE", "REPLICAS", "PEER URLS")
	for _, n := range list.GetMembers() {
		state, replicas := "down", strconv.FormatInt(n.GetReplicas(), 10)
		if n.GetUp() {
			state = "up"
		}
		if n.GetLearner() {
			state += ",learner"
		}
		if n.GetLeaving() {
			state += ",leaving"
		}
		out.row(n.GetName(), hexID(n), state, replicas, strings.Join(n.GetPeerUrls(), ","))
	}
	for _, name := range list.GetExcluded() {
		if len(membersNamed(list, name)) == 0 {
			out.row(name, "-", "excluded", "-", "-")
		}
	}
	return out.flush()
}

func hexID(n *latchkeyv1.Member) string { return strconv.FormatUint(n.GetId(), 16) }

// membersNamed returns the members with a name or hexadecimal ID.
func membersNamed(list *memberList, name string) []*latchkeyv1.Member {
	return slices.DeleteFunc(slices.Clone(list.GetMembers()), func(n *latchkeyv1.Member) bool {
		return name == "" || n.GetName() != name && hexID(n) != name
	})
}

func (m *memberAdmin) removeNamed(ctx context.Context, list *memberList, names []string) error {
	var targets []*latchkeyv1.Member
	for _, name := range names {
		switch found := membersNamed(list, name); {
		case len(found) > 1:
			return fmt.Errorf("several members are named %q; give an ID from latchkey member list", name)
		case len(found) == 1:
			if !slices.Contains(targets, found[0]) {
				targets = append(targets, found[0])
			}
		case slices.Contains(list.GetExcluded(), name) && !list.GetStale():
			say(m.out, "%s is already removed", name)
		default:
			return fmt.Errorf("no member has the name or ID %q, and nothing was removed; see latchkey member list", name)
		}
	}
	return m.removeAll(ctx, list, targets)
}

func (m *memberAdmin) allow(ctx context.Context, list *memberList, names []string) error {
	for _, name := range names {
		if list.GetStale() {
			return fmt.Errorf("allow %s: %w", name, errNoQuorum)
		}
		if !slices.Contains(list.GetExcluded(), name) {
			say(m.out, "%s is not excluded", name)
			continue
		}
		_, err := m.current(ctx, func(ctx context.Context) (*memberList, error) {
			return m.members.AllowMember(ctx, &latchkeyv1.MemberName{Name: name}, anySize)
		})
		if err != nil {
			return fmt.Errorf("allow %s: %w", name, explainShardError(err))
		}
		say(m.out, "%s may join again", name)
	}
	return nil
}

func (m *memberAdmin) scale(ctx context.Context, list *memberList, args []string) error {
	count, _ := strconv.Atoi(args[1]) // see checkCount
	number := func(name string) int {
		digits, ok := strings.CutPrefix(name, args[0]+"-")
		if k, _ := strconv.Atoi(digits); ok && strconv.Itoa(k) == digits {
			return k
		}
		return -1
	}
	if !slices.ContainsFunc(list.GetMembers(), func(n *latchkeyv1.Member) bool { return number(n.GetName()) >= 0 }) {
		return errors.New("no member is named " + args[0] + "-NUMBER; see latchkey member list")
	}
	wanted := slices.DeleteFunc(slices.Clone(list.GetExcluded()), func(name string) bool { return number(name) < 0 || number(name) >= count })
	if err := m.allow(ctx, list, wanted); err != nil {
		return err
	}
	for k := count; k < int(m.from); k++ {
		name := fmt.Sprint(args[0], "-", k)
		if len(membersNamed(list, name)) > 0 {
			continue // its removal excludes it
		}
		if list.GetStale() {
			return fmt.Errorf("exclude %s: %w", name, errNoQuorum)
		}
		var err error
		list, err = m.current(ctx, func(ctx context.Context) (*memberList, error) {
			return m.members.ExcludeMember(ctx, &latchkeyv1.MemberName{Name: name}, anySize)
		})
		if err != nil {
			return fmt.Errorf("exclude %s: %w", name, explainShardError(err))
		}
	}
	for {
		surplus := slices.DeleteFunc(slices.Clone(list.GetMembers()), func(n *latchkeyv1.Member) bool { return number(n.GetName()) < count })
		if len(surplus) == 0 {
			say(m.out, "no member is numbered %d or higher", count)
			return nil
		}
		slices.SortFunc(surplus, func(a, b *latchkeyv1.Member) int { return number(b.GetName()) - number(a.GetName()) })
		err := m.removeAll(ctx, list, surplus)
		if err != nil {
			return err
		}
		// Another node may have joined meanwhile.
		if list, err = m.list(ctx); err != nil {
			return explainShardError(err)
		}
	}
}

// say prints a line that may contain user text.
func say(w io.Writer, format string, args ...any) {
	_, _ = fmt.Fprintln(w, escape(fmt.Sprintf(format, args...))) // the exit status carries the result
}
