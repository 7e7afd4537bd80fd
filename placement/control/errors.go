package control

import (
	"errors"
	"fmt"
)

// The reasons for which a reshard does not start, besides those of package shardmap. Nothing was changed.
var (
	// ErrBusy is returned while another reshard runs.
	ErrBusy = errors.New("another split or merge is running; retry when it has finished")
	// ErrMembers is returned while a replica of a source is joining or leaving.
	ErrMembers = errors.New("a membership change is in progress; retry when it has finished")
	// ErrAlarm is returned while an alarm is raised.
	ErrAlarm = errors.New("cannot reshard while an alarm is raised; fix its cause and disarm it")
	// ErrLearner is returned on a learner, which has no replicas of the new shards until they serve.
	ErrLearner = errors.New("a learner cannot reshard; send the request to a voting member")
	// ErrApart is returned if the shards that a reshard would replace are not on the same nodes.
	ErrApart = errors.New("the shards are not on the same nodes")
	// ErrManual is returned for an automatic merge at a split point that an operator chose.
	ErrManual = errors.New("a manual split point cannot be merged automatically")
	// ErrNoRoom is returned if the disk of a node that stores the shard has too little space for the copy.
	ErrNoRoom = errors.New("not enough disk space for the copy")
)

// ErrAborted is returned for a reshard that started and was given up. The old shards serve.
var ErrAborted = errors.New("the reshard was aborted, and the old shards serve")

// ElsewhereError is returned by a node that does not hold the shards that a reshard would replace. Nothing
// was changed.
type ElsewhereError struct {
	// Nodes hold these shards, so each of them accepts the request.
	Nodes []uint64
}

// Error names the nodes.
func (e *ElsewhereError) Error() string {
	return fmt.Sprintf("this node does not hold the shards; send the request to one of the members %x", e.Nodes)
}

// ErrCancelled is returned for a move that started and was undone.
var ErrCancelled = errors.New("the move was cancelled, and the shard keeps its replicas; see latchkey placement status")
