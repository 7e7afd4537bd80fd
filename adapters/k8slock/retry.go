package k8slock

import (
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// attempts is the number of times that a call is sent at most.
const attempts = 4

// hedged repeats an idempotent transaction until one attempt succeeds or the timeout passes. clientv3 sends each attempt
// to the next node. client-go has no timeout per call, so a frozen node would otherwise cost the leadership.
func hedged(ctx context.Context, timeout time.Duration, txn func(context.Context) clientv3.Txn) (*clientv3.TxnResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	type result struct {
		resp *clientv3.TxnResponse
		err  error
	}
	results, next := make(chan result, attempts), time.NewTimer(0)
	defer next.Stop()
	var last result
	for sent := 0; ; {
		select {
		case <-next.C:
			go func() {
				resp, err := txn(ctx).Commit()
				results <- result{resp, err}
			}()
			if sent++; sent < attempts {
				next.Reset(timeout / (attempts + 1))
			}
		case last = <-results:
			if last.err == nil {
				return last.resp, nil
			}
		case <-ctx.Done():
			return nil, errors.Join(last.err, ctx.Err())
		}
	}
}
