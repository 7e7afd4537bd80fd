package client

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

func TestAcquireOverQuota(t *testing.T) {
	t.Parallel()
	var refusals atomic.Int64
	etcd := dial(t, onAcquire(func(_ context.Context, _ *latchkeyv1.AcquireRequest, send func() error) error {
		err := send()
		if err != nil {
			refusals.Add(1)
		}
		return err
	}), startCluster(t, 1)...)
	s, quotas := open(t, New(etcd.Client), longTTL, ""), latchkeyv1.NewQuotasClient(etcd.ActiveConnection())
	for _, r := range []*latchkeyv1.SetQuotaRequest{
		{Prefix: []byte("rate"), MaxWritesPerSecond: new(int64(1))}, {Prefix: []byte("full"), MaxBytes: new(int64(1))},
	} {
		_, err := quotas.SetQuota(t.Context(), r)
		check(t, err)
	}
	for name := "rate"; refusals.Load() == 0; name += "x" {
		_, err := s.Acquire(t.Context(), name)
		check(t, err)
	}
	if n := refusals.Load(); n > 4 {
		t.Errorf("an acquire was refused %d times", n)
	}
	if _, err := s.Acquire(t.Context(), "full"); err == nil || !strings.Contains(err.Error(), "raise the quota") {
		t.Errorf("got %v, want the quota's error", err)
	}
}
