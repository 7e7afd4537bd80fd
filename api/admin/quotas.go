package admin

import (
	"context"
	"fmt"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/keyspace/tenant"
)

// quotas implements latchkey.v1.Quotas.
type quotas struct {
	latchkeyv1.UnsafeQuotasServer
	mounted
}

// ListQuotas returns the quotas. Without a quorum it returns the node's own view, marked as stale.
func (q *quotas) ListQuotas(ctx context.Context, _ *latchkeyv1.ListQuotasRequest) (*latchkeyv1.QuotaList, error) {
	return inspect(ctx, q.mounted, func(ctx context.Context) *latchkeyv1.QuotaList {
		if q.s.catchUp(ctx) {
			return q.list(ctx)
		}
		list := quotaListOf(q.s.c.Tenants.Known()) // a measurement would only add another timeout
		list.Stale = true
		return list
	})
}

// SetQuota creates or changes a quota.
func (q *quotas) SetQuota(ctx context.Context, r *latchkeyv1.SetQuotaRequest) (*latchkeyv1.QuotaList, error) {
	target := fmt.Sprintf("%.*q", quota.MaxPrefix, r.GetPrefix()) + field("max_bytes", r.MaxBytes) + field("max_keys", r.MaxKeys) +
		field("max_writes_per_second", r.MaxWritesPerSecond) + field("log_only", r.LogOnly) + field("long_wait_ms", r.LongWaitMs)
	err := q.change(ctx, "SetQuota", target, func() error {
		return q.s.c.Cluster.SetQuota(ctx, r.GetPrefix(), func(to *quota.Quota) {
			update(&to.Bytes, r.MaxBytes)
			update(&to.Keys, r.MaxKeys)
			update(&to.Rate, r.MaxWritesPerSecond)
			update(&to.LogOnly, r.LogOnly)
			update(&to.LongWaitMs, r.LongWaitMs)
		})
	})
	if err != nil {
		return nil, err
	}
	return q.list(ctx), nil
}

// RemoveQuota removes a quota.
func (q *quotas) RemoveQuota(ctx context.Context, r *latchkeyv1.RemoveQuotaRequest) (*latchkeyv1.QuotaList, error) {
	target := fmt.Sprintf("%.*q", quota.MaxPrefix, r.GetPrefix())
	if err := q.change(ctx, "RemoveQuota", target, func() error { return q.s.c.Cluster.RemoveQuota(ctx, r.GetPrefix()) }); err != nil {
		return nil, err
	}
	return q.list(ctx), nil
}

func (q *quotas) list(ctx context.Context) *latchkeyv1.QuotaList {
	return quotaListOf(q.s.c.Tenants.List(ctx))
}

func quotaListOf(all []tenant.Status) *latchkeyv1.QuotaList {
	list := new(latchkeyv1.QuotaList)
	for _, s := range all {
		list.Quotas = append(list.Quotas, &latchkeyv1.Quota{
			Prefix: s.Quota.Prefix, MaxBytes: s.Quota.Bytes, MaxKeys: s.Quota.Keys, MaxWritesPerSecond: s.Quota.Rate, LogOnly: s.Quota.LogOnly,
			LongWaitMs: s.Quota.LongWaitMs, Bytes: s.Bytes, Keys: s.Keys, WritesPerSecond: s.Rate, Incomplete: s.Incomplete,
		})
	}
	return list
}

// field formats an optional field for the audit log.
func field[T any](name string, value *T) string {
	if value == nil {
		return ""
	}
	return fmt.Sprintf(" %s=%v", name, *value)
}
