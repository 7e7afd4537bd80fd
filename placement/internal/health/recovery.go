package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/placement/vitals"
)

// unmet describes the finding for each precondition. Those that routine work fails for a while are only warnings.
var unmet = map[vitals.Precondition]struct {
	problem             bool
	consequence, remedy string
}{
	vitals.Token:        {true, "would be unable to rejoin if it lost its data", "add the server setting --change-cluster-token on each member to switch to a new token, or restart this node with the cluster's token; its log says if the cluster has the public default"},
	vitals.TokenChange:  {true, "has not finished changing the cluster token", "restart each member with the same new token and the server setting --change-cluster-token, and remove lost members; until then the old token may be valid"},
	vitals.PublicToken:  {true, "is open to strangers", "start, upgrade or remove that member; the members then agree on a random secret"},
	vitals.ClientTLS:    {true, "ignores a changed TLS file for clients, and could not restart with it", "fix the file"},
	vitals.PeerTLS:      {true, "ignores a changed TLS file for peers, and could not restart with it", "fix the file"},
	vitals.PeerList:     {false, "might wait or create a second cluster if it lost its data", "restart it with a list of exactly the members"},
	vitals.Admission:    {false, "would not be admitted if it lost its data", "finish the upgrade, or run latchkey member allow"},
	vitals.Repair:       {false, "could not repair itself", "fix the cause, or be ready to replace the node by hand"},
	vitals.Destination:  {true, "cannot read its backups", "check its credentials, its network and the server setting --backup-url"},
	vitals.RecentBackup: {true, "could not restore a recent backup", "make sure that backups succeed, and that all nodes share one destination"},
	vitals.Selection:    {true, "would not restore this cluster", "give each cluster its own destination"},
	vitals.Clock:        {true, "would not restore the newest backup", "synchronize the clocks"},
}

func (c *checking) checkPreconditions(name string, r vitals.Report) {
	for _, p := range slices.Sorted(maps.Keys(r.Unmet)) {
		if p == vitals.Selection && c.sum(vitals.RollbackDetected).Value > 0 {
			continue // checkRestore has the steps that must precede this remedy
		}
		f, known := unmet[p]
		if !known { // from a later release
			f.consequence, f.remedy = "might not recover", "see its log"
		}
		// If no node has a recent backup, checkBackups decides when that is a problem.
		overdue := p == vitals.RecentBackup && c.least(vitals.BackupAge) > 2*r.Sum(vitals.BackupInterval).Value
		to := &c.warnings
		if f.problem && !overdue {
			to = &c.problems
		}
		to.add(fmt.Sprintf("%s %s: %s", name, f.consequence, r.Unmet[p]), f.remedy, name)
	}
}

// checkRecoverySettings compares the nodes that export a setting. A node that is starting exports none.
func (c *checking) checkRecoverySettings() {
	for _, setting := range []struct{ label, text string }{
		{vitals.AutoJoin, "--initial-cluster-state=auto, so some could not rejoin by themselves"},
		{vitals.Backups, "having a --backup-url, so backups stop under some leaders"},
		{vitals.AutoRestore, "--auto-restore, so an automatic restore would not start"},
		{vitals.Spelling, "the spelling of --initial-cluster or a newline after the token, so an automatic restore would not start"},
	} {
		byValue := make(map[float64][]uint64)
		for id, p := range c.Probes {
			if s, exported := p.Vitals.Series[vitals.RecoverySetting][setting.label]; exported {
				byValue[s.Value] = append(byValue[s.Value], id)
			}
		}
		var groups []string
		var all []uint64
		for _, ids := range byValue {
			groups, all = append(groups, list(namesOf(c.State, ids))), append(all, ids...)
		}
		slices.Sort(groups)
		if len(groups) > 1 {
			c.warnings.add(strings.Join(groups, " and ")+" differ in "+setting.text, "give all nodes the same server setting", namesOf(c.State, all)...)
		}
	}
}

func (c *checking) checkRestore() {
	if c.sum(vitals.RollbackDetected).Value > 0 {
		c.problems.add("this cluster has returned to older data, such as a disk snapshot: the backup destination has backups with writes that it lacks",
			"finalize any held upgrade, decide which data to keep (see docs/operate/disasters.md), and only then move those backups out of the destination")
	}
	if age := c.least(vitals.RestoreAge); age < restoreNotice.Seconds() {
		c.warnings.add(fmt.Sprintf("the cluster restored a backup automatically %v ago, and lost all writes after that backup", seconds(age)),
			"find out why every node lost its data, and make sure that the old volumes do not return")
	}
}

// least returns a metric's lowest value among the nodes that export it, or vitals.Infinite.
func (c *checking) least(m vitals.Metric) float64 {
	value := vitals.Infinite
	for _, p := range c.Probes {
		if p.Vitals.Has(m) {
			value = min(value, p.Vitals.Sum(m).Value)
		}
	}
	return value
}
