package contract

// Idle states that a shard has no change above revision After and up to Through. That stays true forever, on every replica.
type Idle struct {
	After   int64 `json:"after"`
	Through int64 `json:"through"`
}
