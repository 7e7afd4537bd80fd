package health

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/yaml"

	"github.com/latchkey-db/latchkey/placement/vitals"
	"github.com/latchkey-db/latchkey/system"
)

type series = vitals.Series

// nearlyAlerting returns a healthy survey in which the metrics of n1, the leader, are just short of each threshold.
func nearlyAlerting() Survey {
	s := healthy()
	p := s.Probes[1]
	p.Vitals = vitals.Report{Observed: time.Hour, Series: map[vitals.Metric]map[string]series{
		vitals.FreeSpace: nil, // has no alert

		vitals.IsLeader: {"": {Value: 1}}, vitals.LeaderChanges: {"": {Increase: 4}},
		vitals.Size: {"": {Value: 80}}, vitals.Quota: {"": {Value: 100}}, vitals.OldestTransaction: {"": {Value: 30}},
		vitals.Fsyncs:            {vitals.Fast: {Increase: 99}, vitals.Slow: {Increase: 1}},
		vitals.CertificateExpiry: {"client": {Value: vitals.Infinite}, "peer": inDays(15)}, vitals.ConnectFailing: {"2": {}},
		vitals.BudgetRefusals: {"memory": {Value: 9}}, vitals.BudgetWaiting: {"memory": {Mean: 0.9}},
		vitals.BackupAge: {"": {Value: 7200}}, vitals.BackupInterval: {"": {Value: 3600}},
		vitals.Acquires: {"granted": {Increase: 95, Earlier: 95}, "failed": {Increase: 5, Earlier: 5}},
		vitals.Expiries: {"": {Increase: 2}, "a/": {Increase: 2}}, vitals.Deadlocks: {"": {Value: 9}}, vitals.LongWaits: {"": {}},
		vitals.ProjectedSize: {"": {Value: 100}}, vitals.RestoreAge: {"": {Value: 86400}}, vitals.RecoverySetting: {vitals.AutoRestore: {Value: 1}},
		vitals.RecoveryBlocked: nil, vitals.RollbackDetected: nil, vitals.LinksSlow: nil, vitals.SpaceLevel: nil, vitals.OutOfSpace: nil,
		vitals.RecentRepairs: nil, vitals.RepairPending: nil, vitals.HasLeader: nil, vitals.DiskSlow: nil, vitals.SnapshotNeeds: nil, vitals.Detours: nil, vitals.BackupFailures: nil,
	}}
	s.Probes[1] = p
	return s
}

func inDays(n int) series { return series{Value: float64(time.Now().AddDate(0, 0, n).Unix())} }

// reads sets a series of n1.
func reads(m vitals.Metric, label string, value series) func(Survey) {
	return func(s Survey) {
		all := s.Probes[1].Vitals.Series
		if all[m] == nil {
			all[m] = make(map[string]series)
		}
		all[m][label] = value
	}
}

// fails makes n1 fail a precondition.
func fails(unmet vitals.Precondition) func(Survey) {
	return func(s Survey) {
		p := s.Probes[1]
		p.Vitals.Unmet = map[vitals.Precondition]string{unmet: "the reason"}
		s.Probes[1] = p
	}
}

func lacksAutoRestore(s Survey) {
	p := s.Probes[2]
	p.Vitals.Series = make(map[vitals.Metric]map[string]series)
	p.Vitals.Series[vitals.RecoverySetting] = map[string]series{vitals.AutoRestore: {}}
	s.Probes[2] = p
}

func leaderless(shard uint64, nodes ...uint64) func(Survey) {
	return func(s Survey) {
		for _, n := range nodes {
			s.Probes[n].Replicas[shard] = Replica{ID: n}
		}
	}
}

// alertCases has, for each alert, the comparison in its rule, a cause and the resulting finding.
var alertCases = map[string]struct {
	comparison string
	cause      func(Survey)
	finding    string
}{
	"NodeDown":               {"== 0", down(5), "n5 does not respond"},
	"QuorumLost":             {"/ 2", down(3, 4, 5), "the system shard: no quorum"},
	"NoTargets":              {"unless", down(2, 3, 4, 5), "no quorum"},
	"NodeWaiting":            {"> 0", func(s Survey) { s.Probes[5] = Probe{Unfit: "is starting"} }, "n5 is starting"},
	"ClusterWaiting":         {"> 0", down(3, 4, 5), "they wait with empty directories"},
	"Alarm":                  {"== 1", func(s Survey) { s.State.Alarms = []system.AlarmRecord{{Member: 2, Type: 1}} }, "n2 has raised the NOSPACE"},
	"AutoRestored":           {"< 86400", reads(vitals.RestoreAge, "", series{Value: 60}), "automatically 1m0s ago"},
	"NoLeader":               {"== 0", leaderless(1, 5), "get n5 running and caught up"},
	"ShardWithoutLeader":     {"== 0", leaderless(2, 1, 2, 3), "shard 2: no leader"},
	"ShardsUnderReplicated":  {"> 0", down(3), "shard 2: under-replicated"},
	"FrequentLeaderChanges":  {"> 5", reads(vitals.LeaderChanges, "", series{Increase: 5}), "changed 5 times"},
	"DiskBypassed":           {"== 1", reads(vitals.DiskSlow, "", series{Value: 1}), "n1 routes around"},
	"DiskNearlyFull":         {"> 0", reads(vitals.SpaceLevel, "", series{Value: 1}), "the disk of n1 is nearly full"},
	"OutOfSpace":             {"> 0", reads(vitals.OutOfSpace, "", series{Value: 1}), "shards reject puts"},
	"SlowLinks":              {"== 1", reads(vitals.LinksSlow, "", series{Value: 1}), "n1 avoids leading"},
	"NodeRepaired":           {"> 0", reads(vitals.RecentRepairs, "", series{Value: 1}), "n1 has replaced damaged"},
	"RepairPending":          {"== 1", reads(vitals.RepairPending, "", series{Value: 1}), "n1 runs with data"},
	"SlowDisk":               {"> 0.1", reads(vitals.Fsyncs, vitals.Slow, series{Increase: 2}), "fsync latency of n1"},
	"QuotaNearlyFull":        {"> 0.8", reads(vitals.Size, "", series{Value: 81}), "n1 uses 81%"},
	"RetentionExceedsQuota":  {"> 1", reads(vitals.ProjectedSize, "", series{Value: 101}), "retention of n1 needs 101%"},
	"TransactionStuck":       {"> 30", reads(vitals.OldestTransaction, "", series{Value: 31}), "on n1 for 31s"},
	"SnapshotDoesNotFit":     {"> 0", reads(vitals.SnapshotNeeds, "", series{Value: 5 << 20}), "until 5 MiB"},
	"PeerLinkDown":           {"> 0", reads(vitals.Detours, "", series{Value: 1}), "n1 reaches a peer only"},
	"PeerConnectFailing":     {"> 0", reads(vitals.ConnectFailing, "2", series{Value: 1}), "new connections to n2"},
	"CertificateExpiring":    {"< 14 * 86400", reads(vitals.CertificateExpiry, "peer", inDays(13)), "peer certificate of n1"},
	"BudgetRefusing":         {"> 0", reads(vitals.BudgetRefusals, "memory", series{Increase: 1}), "memory budget of n1 refused"},
	"BudgetQueueing":         {">= 1", reads(vitals.BudgetWaiting, "memory", series{Mean: 1}), "waited for the memory budget"},
	"BackupOverdue":          {"> 2 * max", reads(vitals.BackupAge, "", series{Value: 8100}), "2h15m0s old"},
	"RollbackDetected":       {"== 1", reads(vitals.RollbackDetected, "", series{Value: 1}), "returned to older data"},
	"BackupFailing":          {"> 3", reads(vitals.BackupFailures, "", series{Increase: 3}), "3 attempts"},
	"RecoveryBlocked":        {"== 1", fails(vitals.Token), "n1 would be unable to rejoin if it lost its data: the reason"},
	"RecoverySettingsDiffer": {"!= min", lacksAutoRestore, "n1 and n2 differ in --auto-restore"},
	"AcquiresFailing":        {"> 0.05", reads(vitals.Acquires, "failed", series{Increase: 6, Earlier: 6}), "6 of 101 acquire"},
	"LocksExpiring":          {"> 3", reads(vitals.Expiries, "", series{Increase: 3}), "3 held locks expired"},
	"LongLockWait":           {"> 0", awaits(1, vitals.LongWait{Lock: "ledger", Wait: time.Minute}), "has been awaited for 1m0s"},
	"Deadlocks":              {"> 0", reads(vitals.Deadlocks, "", series{Increase: 1}), "deadlocked"},
}

type alertRule struct {
	Alert, Expr string
	Labels      struct{ Severity string }
}

func alertRules(t *testing.T) (rules []alertRule) {
	t.Helper()
	var file struct{ Groups []struct{ Rules []alertRule } }
	text, err := os.ReadFile("../../../deploy/prometheus/alerts.yaml")
	if err == nil {
		err = yaml.Unmarshal(text, &file)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, g := range file.Groups {
		rules = append(rules, g.Rules...)
	}
	return rules
}

func TestEveryAlertHasAFinding(t *testing.T) {
	if got := Check(nearlyAlerting(), nil); !got.GetOk() || len(got.GetWarnings()) > 0 {
		t.Errorf("below the thresholds: %v", got)
	}
	rules, ranges := alertRules(t), regexp.MustCompile(`((?:etcd|latchkey)_\w+?)(?:_bucket)?\{[^}]*\}\[(\w+)\]`)
	if len(rules) != len(alertCases) {
		t.Errorf("%d alerts have %d cases", len(rules), len(alertCases))
	}
	for _, rule := range rules {
		c, ok := alertCases[strings.TrimPrefix(rule.Alert, "Latchkey")]
		if !ok || !strings.Contains(strings.Join(strings.Fields(rule.Expr), " ")+" ", " "+c.comparison+" ") {
			t.Errorf("%s is new or has another threshold; update alerts.go and alertCases", rule.Alert)
			continue
		}
		for _, m := range ranges.FindAllStringSubmatch(rule.Expr, -1) {
			if want, err := time.ParseDuration(m[2]); err != nil || vitals.Windows[vitals.Metric(m[1])] != want {
				t.Errorf("%s: vitals.Windows does not have %s for %s", rule.Alert, m[2], m[1])
			}
		}
		s := nearlyAlerting()
		c.cause(s)
		got := Check(s, nil)
		found := fmt.Sprint(got.GetProblems())
		if rule.Labels.Severity != "critical" {
			found += fmt.Sprint(got.GetWarnings())
		}
		if !strings.Contains(found, c.finding) {
			t.Errorf("%s (%s): want %q, got %v", rule.Alert, rule.Labels.Severity, c.finding, got)
		}
	}
}

func TestRemediesSuitTheConsole(t *testing.T) {
	hasPage, flag := regexp.MustCompile(`latchkey (usage|locks|shard list)|--endpoints`), regexp.MustCompile(` --(\w+-)+\w+`)
	causes := []func(Survey){func(s Survey) { s.State.Reshard.Running = true }, leaderless(1, 1)}
	for _, c := range alertCases {
		causes = append(causes, c.cause)
	}
	for p := range unmet {
		causes = append(causes, fails(p))
	}
	for _, cause := range causes {
		s := nearlyAlerting()
		cause(s)
		got := Check(s, nil)
		for _, f := range slices.Concat(got.GetProblems(), got.GetWarnings()) {
			remedy := cmp.Or(f.GetConsole().GetText(), f.GetRemedy())
			if hasPage.MatchString(remedy) {
				t.Errorf("%q names a command instead of a page", remedy)
			}
			if flag.MatchString(remedy) && !strings.Contains(remedy, "server setting") && !strings.Contains(remedy, "run latchkey") {
				t.Errorf("%q does not say where its flag belongs", remedy)
			}
		}
	}
}

func TestSeverityOfAlerts(t *testing.T) {
	none := reads(vitals.BackupAge, "", series{Value: vitals.Infinite})
	justStarted := func(s Survey) {
		p := s.Probes[1]
		p.Vitals.Observed = time.Second
		s.Probes[1] = p
	}
	learner := func(s Survey) { s.State.Nodes[1] = system.NodeRecord{ID: 1, Name: "n1", Learner: true} }
	for name, c := range map[string]struct {
		causes             []func(Survey)
		problems, warnings int
	}{
		"no backup":                {[]func(Survey){none}, 1, 0},
		"the first backup runs":    {[]func(Survey){none, justStarted}, 0, 1},
		"the first backup failed":  {[]func(Survey){none, justStarted, reads(vitals.BackupFailures, "", series{Increase: 1})}, 1, 0},
		"the leader is starting":   {[]func(Survey){none, reads(vitals.IsLeader, "", series{})}, 0, 0},
		"a backup is just overdue": {[]func(Survey){reads(vitals.BackupAge, "", series{Value: 7201})}, 0, 1},
		"a burst of failures":      {[]func(Survey){reads(vitals.Acquires, "failed", series{Increase: 50})}, 0, 1},
		"no quota":                 {[]func(Survey){reads(vitals.Quota, "", series{Value: -1})}, 0, 0},
		"a wrong token":            {[]func(Survey){fails(vitals.Token)}, 1, 0},
		"a later release's test":   {[]func(Survey){fails("unknown")}, 0, 1},
		"an unshared destination":  {[]func(Survey){fails(vitals.RecentBackup)}, 1, 0},
		"a slow first backup":      {[]func(Survey){fails(vitals.RecentBackup), none, justStarted}, 0, 2},
		"a leaderless learner":     {[]func(Survey){learner, reads(vitals.HasLeader, "", series{})}, 1, 1},
	} {
		s := nearlyAlerting()
		for _, cause := range c.causes {
			cause(s)
		}
		// No alert blocks a stop.
		if got := Check(s, []uint64{5}); len(got.GetProblems()) != c.problems || len(got.GetWarnings()) != c.warnings || !got.GetOk() {
			t.Errorf("%s: %v", name, got)
		}
	}
}
