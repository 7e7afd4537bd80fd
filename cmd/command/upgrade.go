package command

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/system"
)

// upgrader runs the subcommands of latchkey upgrade.
type upgrader struct{ sharder }

type upgradeStatus = latchkeyv1.UpgradeStatus

const finalizeHelp = `.

Nodes with --hold-cluster-version keep the previous release's data formats until
this command runs. Afterwards that release no longer starts. Every member must be
up and upgraded. The command is idempotent.`

func upgradeCommand(s Streams) *cobra.Command {
	u := &upgrader{sharder{notes: s.Err}}
	upgrade := &cobra.Command{Use: "upgrade", Short: "Show and finalize an upgrade"}
	u.register(upgrade, s.Environ)
	upgrade.PersistentFlags().BoolVar(&u.json, "json", false, "print JSON")
	command := func(use, short string, run func(context.Context) (*upgradeStatus, error)) *cobra.Command {
		return &cobra.Command{Use: use, Short: short, Args: arguments(0, 0), RunE: func(cmd *cobra.Command, _ []string) error {
			return u.withClient(cmd.Context(), s, func(ctx context.Context) error {
				status, err := run(ctx)
				if err != nil {
					return explainShardError(err)
				}
				return u.show(status)
			})
		}}
	}
	finalize := command("finalize", "Raise the cluster version, which rules out a rollback", u.finalize)
	finalize.Long = finalize.Short + finalizeHelp
	return group(upgrade, command("status", "Show the cluster version and the version of each member", u.status), finalize)
}

func (u *upgrader) status(ctx context.Context) (*upgradeStatus, error) {
	return u.current(ctx, func(ctx context.Context) (*upgradeStatus, error) {
		return u.upgrades.GetUpgrade(ctx, new(latchkeyv1.GetUpgradeRequest))
	})
}

func (u *upgrader) finalize(ctx context.Context) (*upgradeStatus, error) {
	return u.once(ctx, "the upgrade may still become final; check with latchkey upgrade status", func() (*upgradeStatus, error) {
		ctx, cancel := u.bounded(ctx)
		defer cancel()
		return u.upgrades.FinalizeUpgrade(ctx, new(latchkeyv1.FinalizeUpgradeRequest))
	})
}

func (u *upgrader) show(status *upgradeStatus) error {
	if u.json {
		u.out.encodeMessage(status)
		return u.out.flush()
	}
	version, newest, raised := status.GetClusterVersion(), uint32(0), false
	u.out.columns("NODE", "SUPPORTS", "ANNOUNCED", "HOLD FLAG")
	for _, m := range status.GetMembers() {
		newest = max(newest, m.GetSupported())
		// Only the raise of an older cluster leaves a member behind.
		raised = raised || m.GetAnnounced() != 0 && m.GetAnnounced() < version
		if m.GetSupported() == 0 {
			u.out.row(m.GetName(), "no response", m.GetAnnounced(), "")
		} else {
			u.out.row(m.GetName(), m.GetSupported(), m.GetAnnounced(), m.GetHold())
		}
	}
	switch {
	case status.GetStale():
		u.out.row(fmt.Sprintf("The cluster version is at least %d. The node could not reach a quorum.", version))
	case version < system.OldestVersion:
		u.out.row(fmt.Sprintf("The cluster version is %d. A rolling upgrade to this binary needs %d; see docs/operate/upgrading.md.", version, system.OldestVersion))
	case raised:
		u.out.row(fmt.Sprintf("The cluster version is %d, and cannot be rolled back. A member has missed the upgrade; start it with the new binary, or remove it.", version))
	case newest > version:
		u.out.row(fmt.Sprintf("The cluster version is %d. The upgrade to %d is not final, and can be rolled back to a release that supports %[1]d.", version, newest))
	default:
		u.out.row(fmt.Sprintf("The cluster version is %d. No upgrade is pending.", version))
	}
	return u.out.flush()
}
