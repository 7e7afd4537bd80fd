package health

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/base/natural"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

// The thresholds of deploy/prometheus/alerts.yaml. Prometheus extrapolates an increase, so its "> 3" matches three events.
const (
	quotaShare        = 0.8
	slowFsyncShare    = 0.01
	stuckTransaction  = 30 * time.Second
	certificateNotice = 14 * 24 * time.Hour
	backupGrace       = 15 * time.Minute
	restoreNotice     = 24 * time.Hour
	manyLeaderChanges = 5
	manyFailedBackups = 3
)

// checkAlerts evaluates the alert rules that the probes of the replicas do not cover. A critical alert is a problem,
// and any other a warning.
func (c *checking) checkAlerts() {
	byName := func(a, b uint64) int { return natural.Compare(nameOf(c.State, a), nameOf(c.State, b)) }
	leaderChanges := 0.0
	for _, id := range slices.SortedFunc(maps.Keys(c.Probes), byName) {
		name, r := nameOf(c.State, id), c.Probes[id].Vitals
		c.checkStorage(name, r)
		c.checkConnections(id, r)
		c.checkCertificates(name, r)
		c.checkBudgets(name, r)
		c.checkPreconditions(name, r)
		leaderChanges = max(leaderChanges, r.Sum(vitals.LeaderChanges).Increase)
	}
	if leaderChanges >= manyLeaderChanges {
		c.warnings.add(fmt.Sprintf("the system shard's leader changed %.0f times in the last 15 minutes", leaderChanges),
			"unless nodes were restarted, check the network, the disks and the server setting --election-timeout")
	}
	if c.sum(vitals.OutOfSpace).Value > 0 {
		c.problems.add("shards reject puts and acquires, because they have no quorum with enough disk space", "free or add disk space; writes then resume")
	}
	c.checkBackups()
	c.checkRestore()
	c.checkRecoverySettings()
	c.checkLocks()
}

func (c *checking) checkStorage(name string, r vitals.Report) {
	if size, quota := r.Sum(vitals.Size).Value, r.Sum(vitals.Quota).Value; quota > 0 && size > quotaShare*quota {
		const remedy = "compact the history, delete keys or raise the server setting --quota-backend-bytes before writes stop"
		c.problems.addLinked(fmt.Sprintf("%s uses %.0f%% of its quota", name, 100*size/quota),
			"find the cause with latchkey usage; "+remedy, onUsagePage("find the cause; "+remedy), name)
	}
	if size, quota := r.Sum(vitals.ProjectedSize).Value, r.Sum(vitals.Quota).Value; quota > 0 && size > quota {
		const remedy = "before writes stop, change a server setting: enable --compact-near-quota, shorten --auto-compaction-retention or raise --quota-backend-bytes"
		c.warnings.addLinked(fmt.Sprintf("at the recent write rate, the retention of %s needs %.0f%% of its quota", name, 100*size/quota),
			"find the writer with latchkey usage; "+remedy, onUsagePage("find the writer; "+remedy), name)
	}
	if age := r.Sum(vitals.OldestTransaction).Value; age > stuckTransaction.Seconds() {
		const remedy = "make sure that every shard has a leader"
		c.problems.addLinked(fmt.Sprintf("a cross-shard transaction has blocked keys on %s for %v", name, seconds(age)), remedy, onShardsPage(remedy), name)
	}
	if r.Sum(vitals.RecentRepairs).Value > 0 {
		c.warnings.add(name+" has replaced damaged data in the last 24 hours", "check its disk and memory", name)
	}
	if r.Sum(vitals.RepairPending).Value > 0 {
		c.warnings.add(name+" runs with data in which it has found damage", "restart it while all other nodes are healthy", name)
	}
	if r.Sum(vitals.SpaceLevel).Value > 0 {
		c.problems.add("the disk of "+name+" is nearly full", "free or add disk space before you stop another node; "+name+" then catches up", name)
	}
	if r.Sum(vitals.DiskSlow).Value > 0 {
		c.warnings.add(name+" routes around its slow disk", "repair the disk before you stop another node", name)
	}
	if r.Series[vitals.Fsyncs][vitals.Slow].Increase > slowFsyncShare*r.Sum(vitals.Fsyncs).Increase {
		c.warnings.add(fmt.Sprintf("the p99 fsync latency of %s was above %v in the last 5 minutes", name, vitals.SlowFsync),
			"if this lasts, give it a faster or dedicated disk", name)
	}
	if bytes := r.Sum(vitals.SnapshotNeeds).Value; bytes > 0 {
		c.warnings.add(fmt.Sprintf("%s cannot catch up until %d MiB of its disk are free", name, diskspace.MiB(uint64(bytes))), "free or add disk space", name)
	}
}

func (c *checking) checkConnections(id uint64, r vitals.Report) {
	name := nameOf(c.State, id)
	// checkShard reports a voter without a leader, and checkNodes a link without a connection.
	if n := c.State.Nodes[id]; (n.Learner || n.Standby) && r.Has(vitals.HasLeader) && r.Sum(vitals.HasLeader).Value == 0 {
		c.problems.add(name+" has no leader", "if the system shard has a quorum, repair the links of "+name, name)
	}
	if r.Sum(vitals.LinksSlow).Value > 0 {
		c.warnings.add(name+" avoids leading, because its links are slow", "unless it is far from the other nodes, check its network", name)
	}
	if r.Sum(vitals.Detours).Value > 0 && len(c.Probes[id].Unlinked) == 0 {
		c.warnings.add(name+" reaches a peer only through other members", "if this lasts, repair the link; the log of "+name+" names the peer", name)
	}
	for _, to := range labels(r, vitals.ConnectFailing) {
		if member, err := strconv.ParseUint(to, 16, 64); err == nil && r.Series[vitals.ConnectFailing][to].Value > 0 {
			peer := nameOf(c.State, member)
			c.warnings.add(name+" cannot open new connections to "+peer, "check DNS and the peer certificates before any restart", name, peer)
		}
	}
}

func (c *checking) checkBudgets(name string, r vitals.Report) {
	const remedy = "if this lasts, find the heaviest clients in the node's console (see docs/operate/overload.md)"
	console := &latchkeyv1.ConsoleRemedy{Text: "if this lasts, find the heaviest clients", Page: latchkeyv1.ConsoleRemedy_PAGE_LOAD, Node: name}
	for _, budget := range labels(r, vitals.BudgetRefusals) {
		if r.Series[vitals.BudgetRefusals][budget].Increase > 0 {
			c.warnings.addLinked(fmt.Sprintf("the %s budget of %s refused clients in the last 2 minutes", budget, name), remedy, console, name)
		}
	}
	for _, budget := range labels(r, vitals.BudgetWaiting) {
		if r.Series[vitals.BudgetWaiting][budget].Mean >= 1 {
			c.warnings.addLinked(fmt.Sprintf("clients waited for the %s budget of %s in the last 2 minutes", budget, name), remedy, console, name)
		}
	}
}

func (c *checking) checkBackups() {
	var leaders []uint64
	age, interval, observed := vitals.Infinite, 0.0, time.Duration(0)
	for id, p := range c.Probes {
		r := p.Vitals
		if r.Sum(vitals.IsLeader).Value > 0 {
			leaders = append(leaders, id)
		}
		if r.Has(vitals.BackupAge) {
			age, interval, observed = min(age, r.Sum(vitals.BackupAge).Value), max(interval, r.Sum(vitals.BackupInterval).Value), max(observed, r.Observed)
		}
	}
	failures := c.sum(vitals.BackupFailures).Increase
	if failures >= manyFailedBackups {
		c.warnings.add(fmt.Sprintf("%.0f attempts to take or prune backups failed in the last 6 hours", failures), "the log of the system shard's leader has the cause")
	}
	// Only the leader lists the backups. It may be down, or still be starting.
	if interval == 0 || len(leaders) == 0 || age <= 2*interval {
		return
	}
	text, overdue := "the cluster has no verified backup", observed
	if age < vitals.Infinite {
		text, overdue = fmt.Sprintf("the newest verified backup is %v old, more than twice the backup interval", seconds(age)), seconds(age-2*interval)
	}
	names := namesOf(c.State, leaders)
	if failures == 0 && overdue < backupGrace {
		c.warnings.add(text, "wait for "+list(names)+" to finish one", names...)
		return
	}
	c.problems.add(text, "check the log and the server setting --backup-url of "+list(names), names...)
}

// sum returns a metric's sum over the nodes that responded.
func (c *checking) sum(m vitals.Metric) (sum vitals.Series) {
	for _, p := range c.Probes {
		sum = sum.Add(p.Vitals.Sum(m))
	}
	return sum
}

func labels(r vitals.Report, m vitals.Metric) []string { return slices.Sorted(maps.Keys(r.Series[m])) }

func seconds(s float64) time.Duration { return time.Duration(s) * time.Second }
