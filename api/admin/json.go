package admin

import (
	"encoding/base64"
	"math"
	"strconv"
	"unicode/utf8"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// List is the JSON form of a list of shards, shared by the HTTP API and the command line.
type List struct {
	Shards  []shardJSON  `json:"shards"`
	Reshard *reshardJSON `json:"reshard,omitempty"`
	Stale   bool         `json:"stale,omitempty"`
}

type shardJSON struct {
	ID uint64 `json:"id"`
	// Start and End are nil if the key is not valid UTF-8.
	Start             *string       `json:"start,omitempty"`
	End               *string       `json:"end,omitempty"`
	StartBase64       string        `json:"start_base64"`
	EndBase64         string        `json:"end_base64"`
	Leader            *replicaJSON  `json:"leader,omitempty"`
	Replicas          []replicaJSON `json:"replicas"`
	Keys              int64         `json:"keys"`
	Bytes             int64         `json:"bytes"`
	WritesPerSecond   float64       `json:"writes_per_second"`
	ReadsPerSecond    float64       `json:"reads_per_second"`
	RequestsPerSecond float64       `json:"requests_per_second"`
}

type replicaJSON struct {
	// MemberID is hexadecimal, because JSON numbers lose precision above 53 bits.
	MemberID string `json:"member_id"`
	Name     string `json:"name"`
	Learner  bool   `json:"learner,omitempty"`
	Joining  bool   `json:"joining,omitempty"`
	Leaving  bool   `json:"leaving,omitempty"`
}

type reshardJSON struct {
	Sources     []uint64 `json:"sources"`
	Targets     []uint64 `json:"targets"`
	CopiedBytes int64    `json:"copied_bytes"`
	TotalBytes  int64    `json:"total_bytes"`
	Throttled   bool     `json:"throttled"`
}

// ListOf returns the JSON form of a response.
func ListOf(r *latchkeyv1.ListShardsResponse) List {
	list := List{Shards: []shardJSON{}, Stale: r.GetStale()}
	for _, s := range r.GetShards() {
		shard := shardJSON{
			ID: s.GetId(), Start: readable(s.GetStart()), End: readable(s.GetEnd()),
			StartBase64: base64.StdEncoding.EncodeToString(s.GetStart()), EndBase64: base64.StdEncoding.EncodeToString(s.GetEnd()),
			Keys: s.GetKeys(), Bytes: s.GetBytes(), WritesPerSecond: tenths(s.GetWritesPerSecond()),
			ReadsPerSecond: tenths(s.GetReadsPerSecond()), RequestsPerSecond: tenths(s.GetRequestsPerSecond()),
		}
		if s.GetLeader() != nil {
			leader := replicaJSONOf(s.GetLeader())
			shard.Leader = &leader
		}
		for _, replica := range s.GetReplicas() {
			shard.Replicas = append(shard.Replicas, replicaJSONOf(replica))
		}
		list.Shards = append(list.Shards, shard)
	}
	if p := r.GetReshard(); p != nil {
		list.Reshard = &reshardJSON{p.GetSources(), p.GetTargets(), p.GetCopiedBytes(), p.GetTotalBytes(), p.GetThrottled()}
	}
	return list
}

func replicaJSONOf(r *latchkeyv1.Replica) replicaJSON {
	return replicaJSON{
		MemberID: strconv.FormatUint(r.GetMemberId(), 16), Name: r.GetName(), Learner: r.GetLearner(), Joining: r.GetJoining(), Leaving: r.GetLeaving(),
	}
}

// readable returns a key as text, or nil if JSON cannot carry it.
func readable(key []byte) *string {
	if !utf8.Valid(key) {
		return nil
	}
	text := string(key)
	return &text
}

func tenths(rate float64) float64 { return math.Round(rate*10) / 10 }
