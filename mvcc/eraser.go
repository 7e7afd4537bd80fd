package mvcc

import "github.com/cockroachdb/pebble/v2"

// minRangeDeletion is the minimum number of adjacent records for using a range deletion instead of point deletions.
// Range deletions slow down readers: after each new one, Pebble sorts all range deletions in the memtable again.
const minRangeDeletion = 16

// eraser deletes sequences of adjacent records.
type eraser struct {
	batch *pebble.Batch
	// keys[:n] are the storage keys of the current sequence. Once the array is full, add overwrites the last element.
	keys [minRangeDeletion][]byte
	n    int
}

// add extends the sequence. No record may lie between key and the previous one, now or when the batch commits.
func (e *eraser) add(key []byte) {
	e.n = min(e.n+1, len(e.keys))
	e.keys[e.n-1] = append(e.keys[e.n-1][:0], key...)
}

// flush deletes the collected records. It uses one range deletion if they are many, or if three or more point deletions
// would grow the batch beyond maxCompactionBytes.
func (e *eraser) flush() error {
	n := e.n
	e.n = 0
	if n == len(e.keys) || n > 2 && e.batch.Len()+n*len(e.keys[0]) > maxCompactionBytes {
		return e.batch.DeleteRange(e.keys[0], append(e.keys[n-1], 0), nil)
	}
	for _, key := range e.keys[:n] {
		if err := e.batch.Delete(key, nil); err != nil {
			return err
		}
	}
	return nil
}
