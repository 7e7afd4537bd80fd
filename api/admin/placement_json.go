package admin

import (
	"encoding/base64"
	"math"
	"strconv"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// Status is the JSON form of the placement's status, shared by the HTTP API and the command line.
type Status struct {
	Settings        settingsJSON `json:"settings"`
	Driver          string       `json:"driver"`
	Stale           bool         `json:"stale,omitempty"`
	Nodes           []nodeJSON   `json:"nodes"`
	Shards          int32        `json:"shards"`
	UnderReplicated []uint64     `json:"under_replicated"`
	Running         []stepJSON   `json:"running"`
	Plan            []stepJSON   `json:"plan"`
	Hot             []hotJSON    `json:"hot"`
	Warnings        []string     `json:"warnings"`
	Advice          []string     `json:"advice"`
	Loads           []loadJSON   `json:"loads"`
}

// settingsJSON has all settings in a response, and those to change in a request.
type settingsJSON struct {
	ReplicationFactor    *int32  `json:"replication_factor"`
	Paused               *bool   `json:"paused"`
	AutoShard            *bool   `json:"auto_shard"`
	DeadAfterSeconds     *int64  `json:"dead_after_seconds"`
	WindowSeconds        *int64  `json:"window_seconds"`
	SplitWritesPerSecond *int64  `json:"split_writes_per_second"`
	SplitBytes           *int64  `json:"split_bytes"`
	SystemVoters         *int32  `json:"system_voters"`
	PreferredLeaders     *string `json:"preferred_leaders"`
}

type nodeJSON struct {
	MemberID        string   `json:"member_id"`
	Name            string   `json:"name"`
	Zone            string   `json:"zone,omitempty"`
	State           string   `json:"state"`
	Role            string   `json:"role"`
	Standby         bool     `json:"standby,omitempty"`
	Copyset         int32    `json:"copyset,omitempty"`
	Replicas        int32    `json:"replicas"`
	Leaders         int32    `json:"leaders"`
	Bytes           int64    `json:"bytes"`
	WritesPerSecond float64  `json:"writes_per_second"`
	CPUUsedCores    *float64 `json:"cpu_used_cores,omitempty"`
	CPULimitCores   *float64 `json:"cpu_limit_cores,omitempty"`
}

type loadJSON struct {
	Shard           uint64   `json:"shard"`
	Leader          string   `json:"leader,omitempty"`
	WritesPerSecond *float64 `json:"writes_per_second,omitempty"`
	WriteLatencyMs  *float64 `json:"write_latency_ms,omitempty"`
}

type stepJSON struct {
	Action string `json:"action"`
	Shard  uint64 `json:"shard"`
	From   string `json:"from,omitempty"`
	To     string `json:"to,omitempty"`
	// Key is nil if the step has none, or if it is not valid UTF-8.
	Key       *string `json:"key,omitempty"`
	KeyBase64 string  `json:"key_base64,omitempty"`
	Reason    string  `json:"reason,omitempty"`
	Wait      string  `json:"wait,omitempty"`
}

type hotJSON struct {
	Shard uint64 `json:"shard"`
	// Name is nil if it is not valid UTF-8.
	Name            *string `json:"name,omitempty"`
	NameBase64      string  `json:"name_base64"`
	IsLock          bool    `json:"is_lock"`
	WritesPerSecond float64 `json:"writes_per_second"`
}

// StatusOf returns the JSON form of a status.
func StatusOf(r *latchkeyv1.PlacementStatus) Status {
	s := r.GetSettings()
	status := Status{
		Settings: settingsJSON{
			new(s.GetReplicationFactor()), new(s.GetPaused()), new(s.GetAutoShard()), new(s.GetDeadAfterSeconds()),
			new(s.GetWindowSeconds()), new(s.GetSplitWritesPerSecond()), new(s.GetSplitBytes()), new(s.GetSystemVoters()),
			new(s.GetPreferredLeaders()),
		},
		Driver: r.GetDriver(), Stale: r.GetStale(), Nodes: []nodeJSON{}, Shards: r.GetShards(),
		UnderReplicated: append([]uint64{}, r.GetUnderReplicated()...), Running: stepsOf(r.GetRunning()), Plan: stepsOf(r.GetPlan()),
		Loads: []loadJSON{}, Hot: []hotJSON{}, Warnings: append([]string{}, r.GetWarnings()...), Advice: append([]string{}, r.GetAdvice()...),
	}
	for _, n := range r.GetNodes() {
		status.Nodes = append(status.Nodes, nodeJSON{
			MemberID: strconv.FormatUint(n.GetMemberId(), 16), Name: n.GetName(), Zone: n.GetZone(), State: n.GetState(), Role: n.GetRole(), Standby: n.GetStandby(),
			Copyset: n.GetCopyset(), Replicas: n.GetReplicas(), Leaders: n.GetLeaders(), Bytes: n.GetBytes(), WritesPerSecond: tenths(n.GetWritesPerSecond()),
			CPUUsedCores: thousandths(n.CpuUsedCores), CPULimitCores: thousandths(n.CpuLimitCores),
		})
	}
	for _, l := range r.GetLoads() {
		status.Loads = append(status.Loads, loadJSON{
			Shard: l.GetShard(), Leader: l.GetLeader(), WritesPerSecond: thousandths(l.WritesPerSecond), WriteLatencyMs: thousandths(l.WriteLatencyMs),
		})
	}
	for _, h := range r.GetHot() {
		status.Hot = append(status.Hot, hotJSON{
			Shard: h.GetShard(), Name: readable(h.GetName()), NameBase64: base64.StdEncoding.EncodeToString(h.GetName()),
			IsLock: h.GetIsLock(), WritesPerSecond: tenths(h.GetWritesPerSecond()),
		})
	}
	return status
}

// thousandths rounds a figure that may be unknown.
func thousandths(figure *float64) *float64 {
	if figure == nil {
		return nil
	}
	return new(math.Round(*figure*1000) / 1000)
}

func stepsOf(steps []*latchkeyv1.PlacementStep) []stepJSON {
	all := make([]stepJSON, len(steps))
	for i, s := range steps {
		all[i] = stepJSON{Action: s.GetAction(), Shard: s.GetShard(), From: s.GetFrom(), To: s.GetTo(), Reason: s.GetReason(), Wait: s.GetWait()}
		if len(s.GetKey()) > 0 {
			all[i].Key, all[i].KeyBase64 = readable(s.GetKey()), base64.StdEncoding.EncodeToString(s.GetKey())
		}
	}
	return all
}
