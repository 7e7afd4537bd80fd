package main

import (
	"context"
	"errors"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
)

// writer writes a key of its own and keeps the longest time between two answers.
type writer struct {
	mu sync.Mutex
	// last is the moment of the last write that was acknowledged, gap the longest time
	// between two; protected by mu.
	last time.Time
	gap  time.Duration
	// degraded is the last moment at which a write failed early or became slow; protected by mu.
	degraded time.Time
}

// finished records the latency of a write. A slow write counts when it becomes slow, not when it ends, so
// that one lost write does not prolong the result by its timeout.
func (w *writer) finished(sent time.Time, failed bool) {
	took := time.Since(sent)
	w.mu.Lock()
	defer w.mu.Unlock()
	if at := sent.Add(min(took, slowFrom)); (failed || took >= slowFrom) && at.After(w.degraded) {
		w.degraded = at
	}
}

// normalAfter returns the time from a fault until all writes were fast again.
func (w *writer) normalAfter(fault time.Time) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return max(0, w.degraded.Sub(fault))
}

func (w *writer) acked() {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.gap = max(w.gap, now.Sub(w.last))
	w.last = now
}

func (w *writer) reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.gap = 0
}

// longest returns the longest gap, one that has not ended among them.
func (w *writer) longest() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return max(w.gap, time.Since(w.last))
}

// write starts writers whose keys are spread evenly.
func write(ctx context.Context, c *faults.Cluster, count int) (writers []*writer, stop func() error, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var clients []*clientv3.Client
	stop = func() error {
		cancel()
		wg.Wait()
		var errs []error
		for _, c := range clients {
			errs = append(errs, c.Close())
		}
		return errors.Join(errs...)
	}
	for i := range count {
		client, err := faults.Dial(c.Endpoints()...)
		if err != nil {
			return nil, stop, errors.Join(err, stop())
		}
		clients = append(clients, client)
		w := &writer{last: time.Now()}
		writers = append(writers, w)
		key := string(rune('a'+i*26/count)) + "/outage"
		wg.Go(func() {
			t := time.NewTicker(writeEvery)
			defer t.Stop()
			for ctx.Err() == nil {
				// One write does not wait for another: a single one that is lost, as those that
				// were on their way to the leader may be, is no outage.
				wg.Go(func() {
					try, done := context.WithTimeout(ctx, patience)
					defer done()
					sent := time.Now()
					_, err := client.Put(try, key, "")
					w.finished(sent, err != nil && ctx.Err() == nil)
					if err == nil {
						w.acked()
					}
				})
				<-t.C
			}
		})
	}
	return writers, stop, nil
}
