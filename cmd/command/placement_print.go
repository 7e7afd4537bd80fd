package command

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// section ends a table, so that the next one has columns of its own.
func (p *placer) section() {
	p.out.row()
}

func (p *placer) showSettings(status *placementStatus) {
	s := status.GetSettings()
	factor, auto, state := "every node", "off", "running on "+status.GetDriver()
	if s.GetReplicationFactor() != 0 {
		factor = fmt.Sprint(s.GetReplicationFactor())
	}
	if s.GetAutoShard() {
		auto = "on"
	}
	if s.GetPaused() {
		state = "paused"
	} else if status.GetStale() {
		state = "unreachable"
	}
	p.out.row("Placement:", state)
	p.out.row("Replication factor:", factor)
	if s.GetSystemVoters() != 0 {
		p.out.row("System voters:", s.GetSystemVoters())
	}
	if s.GetPreferredLeaders() != "" {
		p.out.row("Preferred leaders:", s.GetPreferredLeaders())
	}
	p.out.row("Automatic sharding:", fmt.Sprintf("%s (split at %d writes/s or %s)", auto, s.GetSplitWritesPerSecond(), byteSize(s.GetSplitBytes())))
	p.out.row("Dead after:", time.Duration(s.GetDeadAfterSeconds())*time.Second)
	p.out.row("Window:", time.Duration(s.GetWindowSeconds())*time.Second)
}

func (p *placer) showNodes(status *placementStatus) {
	p.out.columns("NODE", "ZONE", "STATE", "ROLE", "GROUP", "REPLICAS", "LEADERS", "BYTES", "WRITES/S", "CPU")
	for _, n := range status.GetNodes() {
		var group string
		if n.GetCopyset() != 0 {
			group = fmt.Sprint(n.GetCopyset())
		}
		role := n.GetRole()
		if role == "voter" && n.GetStandby() {
			role = "standby"
		}
		p.out.row(n.GetName(), n.GetZone(), n.GetState(), role, group, n.GetReplicas(), n.GetLeaders(),
			byteSize(n.GetBytes()), fmt.Sprintf("%.1f", n.GetWritesPerSecond()), describeCPU(n))
	}
}

// describeCPU returns a node's use of the cores that it may use, or "" if it is unknown.
func describeCPU(n *latchkeyv1.PlacementNode) string {
	limit, unit := n.GetCpuLimitCores(), "cores"
	switch limit {
	case 0:
		return ""
	case 1:
		unit = "core"
	}
	return fmt.Sprintf("%.0f%% of %.4g %s", 100*n.GetCpuUsedCores()/limit, limit, unit)
}

func (p *placer) showLoads(loads []*latchkeyv1.ShardLoad) {
	p.out.columns("SHARD", "LEADER", "WRITES/S", "WRITE LATENCY")
	for _, l := range loads {
		p.out.row(l.GetShard(), l.GetLeader(), figure("%.1f", l.WritesPerSecond), figure("%.2f ms", l.WriteLatencyMs))
	}
}

// figure formats a number, or returns "" if it is unknown.
func figure(format string, value *float64) string {
	if value == nil {
		return ""
	}
	return fmt.Sprintf(format, *value)
}

func (p *placer) showStatus(status *placementStatus) {
	p.showSettings(status)
	p.out.row("Shards:", fmt.Sprintf("%d, of which %d under-replicated", status.GetShards(), len(status.GetUnderReplicated())))
	p.out.row("Steps:", fmt.Sprintf("%d running, %d planned", len(status.GetRunning()), len(status.GetPlan())))
	p.section()
	p.showNodes(status)
	if len(status.GetLoads()) > 0 {
		p.section()
		p.showLoads(status.GetLoads())
	}
	if len(status.GetRunning()) > 0 {
		p.section()
		p.showSteps(status.GetRunning(), nil)
	}
	p.showProblems(status)
	p.showAdvice(status)
}

func (p *placer) showPlan(status *placementStatus) {
	if len(status.GetRunning())+len(status.GetPlan()) == 0 {
		p.out.row("No steps are planned.")
	} else {
		p.showSteps(status.GetRunning(), status.GetPlan())
	}
	if holdups := describeHoldups(status); len(holdups) > 0 {
		p.section()
		for _, line := range holdups {
			p.out.row(line)
		}
	}
	p.showProblems(status)
	p.showAdvice(status)
}

func (p *placer) showAdvice(status *placementStatus) {
	for _, advice := range status.GetAdvice() {
		p.section()
		p.out.row("Capacity: " + advice)
	}
}

func (p *placer) showSteps(running, planned []*latchkeyv1.PlacementStep) {
	p.out.columns("SHARD", "STEP", "REASON", "STATE")
	for _, s := range running {
		p.out.row(s.GetShard(), describeStep(s), s.GetReason(), "running")
	}
	for _, s := range planned {
		state := "next"
		if s.GetWait() != "" {
			state = "waiting: " + s.GetWait()
		}
		p.out.row(s.GetShard(), describeStep(s), s.GetReason(), state)
	}
}

func describeStep(s *latchkeyv1.PlacementStep) string {
	words := []string{s.GetAction()}
	if s.GetFrom() != "" {
		words = append(words, "from", s.GetFrom())
	}
	if s.GetTo() != "" {
		words = append(words, "to", s.GetTo())
	}
	if len(s.GetKey()) > 0 {
		words = append(words, "at", strconv.Quote(string(s.GetKey())))
	}
	return strings.Join(words, " ")
}

func (p *placer) showProblems(status *placementStatus) {
	if len(status.GetHot())+len(status.GetWarnings()) > 0 {
		p.section()
	}
	for _, h := range status.GetHot() {
		kind := "key"
		if h.GetIsLock() {
			kind = "lock"
		}
		p.out.row(fmt.Sprintf("Hot %s: %q takes most of the %.0f writes/s of shard %d, and no split can divide it", kind, h.GetName(), h.GetWritesPerSecond(), h.GetShard()))
	}
	for _, warning := range status.GetWarnings() {
		p.out.row("Warning: " + warning)
	}
}
