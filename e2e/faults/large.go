package faults

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	largeKey   = "large/value"
	largeBytes = 500_000
	largePause = 200 * time.Millisecond
	// largeStoredEvery is how often a value is stored. The others are in a transaction's branch that
	// is not taken: they fill the Raft log but not the history, which other workloads need uncompacted.
	largeStoredEvery = 20
)

// LargeValues overwrites one key with large values, so that logs are compacted by size.
type LargeValues struct {
	report  *Report
	clients []*clientv3.Client
	// stored maps the revision of each acknowledged put to its number.
	stored map[int64]int
}

// NewLargeValues returns the workload.
func NewLargeValues(r *Report, clients []*clientv3.Client) *LargeValues {
	return &LargeValues{report: r, clients: clients, stored: make(map[int64]int)}
}

// largeValue returns the incompressible value with a number.
func largeValue(number int) string {
	var seed [32]byte
	binary.BigEndian.PutUint64(seed[:], uint64(number))
	value := make([]byte, largeBytes)
	_, _ = rand.NewChaCha8(seed).Read(value) // never fails
	return string(value)
}

// Run writes until ctx ends.
func (w *LargeValues) Run(ctx context.Context) {
	for i := 0; ctx.Err() == nil; i++ {
		try, cancel := context.WithTimeout(ctx, attempt)
		txn, put := w.clients[i%len(w.clients)].Txn(try), clientv3.OpPut(largeKey, largeValue(i))
		if i%largeStoredEvery != 0 {
			_, _ = txn.Else(put).Commit() // changes nothing
		} else if resp, err := txn.Then(put).Commit(); err == nil {
			w.stored[resp.Header.Revision] = i
			w.report.Operations.Add(1)
		}
		cancel()
		timing.Sleep(ctx, largePause)
	}
}

// Check reads each acknowledged value at its revision.
func (w *LargeValues) Check(ctx context.Context) {
	for rev, i := range w.stored {
		w.report.check(ctx, "a large value", func(ctx context.Context) bool {
			resp, err := w.clients[(i+1)%len(w.clients)].Get(ctx, largeKey, clientv3.WithRev(rev))
			if err == nil && (len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != largeValue(i)) {
				w.report.Violation("the large value acknowledged at revision %d is lost", rev)
			}
			return err == nil
		})
	}
}
