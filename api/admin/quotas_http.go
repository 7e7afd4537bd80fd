package admin

import (
	"context"
	"encoding/base64"
	"net/http"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/api/mount"
)

// Quotas is the JSON form of a list of quotas, shared by the HTTP API and the command line.
type Quotas struct {
	Quotas []quotaJSON `json:"quotas"`
	Stale  bool        `json:"stale"`
}

type quotaJSON struct {
	Prefix             *string `json:"prefix,omitempty"`
	PrefixBase64       string  `json:"prefix_base64"`
	MaxBytes           int64   `json:"max_bytes"`
	MaxKeys            int64   `json:"max_keys"`
	MaxWritesPerSecond int64   `json:"max_writes_per_second"`
	LogOnly            bool    `json:"log_only"`
	LongWaitMs         int64   `json:"long_wait_ms"`
	Bytes              int64   `json:"bytes"`
	Keys               int64   `json:"keys"`
	WritesPerSecond    float64 `json:"writes_per_second"`
	Incomplete         bool    `json:"incomplete"`
}

type setQuotaJSON struct {
	Prefix             string `json:"prefix"`
	PrefixBase64       string `json:"prefix_base64"`
	MaxBytes           *int64 `json:"max_bytes"`
	MaxKeys            *int64 `json:"max_keys"`
	MaxWritesPerSecond *int64 `json:"max_writes_per_second"`
	LogOnly            *bool  `json:"log_only"`
	LongWaitMs         *int64 `json:"long_wait_ms"`
}

type removeQuotaJSON struct {
	Prefix       string `json:"prefix"`
	PrefixBase64 string `json:"prefix_base64"`
}

// QuotasOf returns the JSON form of a list.
func QuotasOf(list *latchkeyv1.QuotaList) Quotas {
	all := Quotas{Quotas: []quotaJSON{}, Stale: list.GetStale()}
	for _, q := range list.GetQuotas() {
		all.Quotas = append(all.Quotas, quotaJSON{
			Prefix: readable(q.GetPrefix()), PrefixBase64: base64.StdEncoding.EncodeToString(q.GetPrefix()),
			MaxBytes: q.GetMaxBytes(), MaxKeys: q.GetMaxKeys(), MaxWritesPerSecond: q.GetMaxWritesPerSecond(), LogOnly: q.GetLogOnly(),
			LongWaitMs: q.GetLongWaitMs(), Bytes: q.GetBytes(), Keys: q.GetKeys(), WritesPerSecond: tenths(q.GetWritesPerSecond()), Incomplete: q.GetIncomplete(),
		})
	}
	return all
}

type quotaHandlers struct{ calls latchkeyv1.QuotasClient }

func (h quotaHandlers) routes() []mount.Route {
	return []mount.Route{
		{Method: http.MethodGet, Path: "quotas", Response: Quotas{}, Serve: h.list},
		{Method: http.MethodPost, Path: "quotas/set", Request: setQuotaJSON{}, Response: Quotas{}, Serve: h.set},
		{Method: http.MethodPost, Path: "quotas/remove", Request: removeQuotaJSON{}, Response: Quotas{}, Serve: h.remove},
	}
}

func (h quotaHandlers) list(ctx context.Context, _ func(any) error) (any, error) {
	list, err := h.calls.ListQuotas(ctx, new(latchkeyv1.ListQuotasRequest))
	return QuotasOf(list), err
}

func (h quotaHandlers) set(ctx context.Context, decode func(any) error) (any, error) {
	var r setQuotaJSON
	if err := decode(&r); err != nil {
		return nil, err
	}
	prefix, err := decodeKey("prefix", r.Prefix, r.PrefixBase64)
	if err != nil {
		return nil, err
	}
	list, err := h.calls.SetQuota(ctx, &latchkeyv1.SetQuotaRequest{
		Prefix: prefix, MaxBytes: r.MaxBytes, MaxKeys: r.MaxKeys, MaxWritesPerSecond: r.MaxWritesPerSecond, LogOnly: r.LogOnly,
		LongWaitMs: r.LongWaitMs,
	})
	return QuotasOf(list), err
}

func (h quotaHandlers) remove(ctx context.Context, decode func(any) error) (any, error) {
	var r removeQuotaJSON
	if err := decode(&r); err != nil {
		return nil, err
	}
	prefix, err := decodeKey("prefix", r.Prefix, r.PrefixBase64)
	if err != nil {
		return nil, err
	}
	list, err := h.calls.RemoveQuota(ctx, &latchkeyv1.RemoveQuotaRequest{Prefix: prefix})
	return QuotasOf(list), err
}
