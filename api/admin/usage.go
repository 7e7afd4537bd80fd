package admin

import (
	"cmp"
	"context"
	"encoding/base64"
	"net/http"
	"sync"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/api/mount"
	"github.com/latchkey-db/latchkey/keyspace/usage"
)

const (
	defaultUsageRows, maxUsageRows = 10, 100
	maxUsagePrefix                 = 1024
)

// usageServer implements latchkey.v1.Usage.
type usageServer struct {
	latchkeyv1.UnsafeUsageServer
	mounted
}

// GetUsage ranks prefixes and users.
func (u *usageServer) GetUsage(ctx context.Context, r *latchkeyv1.GetUsageRequest) (*latchkeyv1.UsageReport, error) {
	if err := u.requireReadAll(ctx); err != nil {
		return nil, err
	}
	switch {
	case len(r.GetPrefix()) > maxUsagePrefix:
		return nil, invalid("the prefix must have at most %d bytes", maxUsagePrefix)
	case r.GetLimit() < 0 || r.GetLimit() > maxUsageRows:
		return nil, invalid("the limit must be from 1 to %d", maxUsageRows)
	case r.GetWindowSeconds() < 0 || r.GetWindowSeconds() > int64(usage.MaxWindow.Seconds()):
		return nil, invalid("the window must be from 1 second to %.0f hours", usage.MaxWindow.Hours())
	}
	quorate, done := u.s.whileQuorate(ctx)
	defer done()
	// Only a scan needs the shard map. Catch up while the writes are collected, so that the waits for silent nodes do not add up.
	current := false
	var catchingUp sync.WaitGroup
	catchingUp.Go(func() { current = r.GetWritesOnly() || u.s.catchUp(quorate) })
	report, err := u.s.c.Usage.Report(ctx, usage.Query{
		Prefix: r.GetPrefix(), Window: cmp.Or(time.Duration(r.GetWindowSeconds())*time.Second, time.Hour),
		Limit: cmp.Or(int(r.GetLimit()), defaultUsageRows), ByCount: r.GetByCount(), WritesOnly: r.GetWritesOnly(),
		BeforeScan: catchingUp.Wait,
	})
	catchingUp.Wait()
	if err != nil {
		return nil, u.status(err)
	}
	// A scan can take minutes, and may have found keys that were written after a revocation.
	if err := u.host.RequireReadAll(quorate); err != nil {
		return nil, err
	}
	if !current {
		report.Warnings = append(report.Warnings, "the node could not reach a quorum, so the figures may be out of date")
	}
	return report, nil
}

// Usage is the JSON form of a usage report, shared by the HTTP API and the command line.
type Usage struct {
	Live          rankingJSON       `json:"live"`
	History       rankingJSON       `json:"history"`
	Writes        rankingJSON       `json:"writes"`
	Users         rankingJSON       `json:"users"`
	WindowSeconds int64             `json:"window_seconds"`
	Warnings      []string          `json:"warnings"`
	Splits        []splitAdviceJSON `json:"splits"`
}

type splitAdviceJSON struct {
	Shard uint64 `json:"shard"`
	// Key is nil if there is none, or if it is not valid UTF-8.
	Key             *string  `json:"key,omitempty"`
	KeyBase64       string   `json:"key_base64,omitempty"`
	Reason          string   `json:"reason,omitempty"`
	WritesPerSecond *float64 `json:"writes_per_second,omitempty"`
}

type rankingJSON struct {
	Rows      []usageRowJSON `json:"rows"`
	Count     int64          `json:"count"`
	Bytes     int64          `json:"bytes"`
	Estimated bool           `json:"estimated"`
}

type usageRowJSON struct {
	Name       *string `json:"name,omitempty"`
	NameBase64 string  `json:"name_base64"`
	Count      int64   `json:"count"`
	Bytes      int64   `json:"bytes"`
}

type getUsageJSON struct {
	Prefix        string `json:"prefix"`
	PrefixBase64  string `json:"prefix_base64"`
	WindowSeconds int64  `json:"window_seconds"`
	Limit         int64  `json:"limit"`
	ByCount       bool   `json:"by_count"`
	WritesOnly    bool   `json:"writes_only"`
}

// UsageOf returns the JSON form of a report.
func UsageOf(r *latchkeyv1.UsageReport) Usage {
	return Usage{
		Live: rankingOf(r.GetLive()), History: rankingOf(r.GetHistory()), Writes: rankingOf(r.GetWrites()), Users: rankingOf(r.GetUsers()),
		WindowSeconds: r.GetWindowSeconds(), Warnings: append([]string{}, r.GetWarnings()...), Splits: splitsOf(r.GetSplits()),
	}
}

func splitsOf(splits []*latchkeyv1.SplitAdvice) []splitAdviceJSON {
	all := make([]splitAdviceJSON, len(splits))
	for i, s := range splits {
		all[i] = splitAdviceJSON{Shard: s.GetShard(), Reason: s.GetReason(), WritesPerSecond: thousandths(s.WritesPerSecond)}
		if len(s.GetKey()) > 0 {
			all[i].Key, all[i].KeyBase64 = readable(s.GetKey()), base64.StdEncoding.EncodeToString(s.GetKey())
		}
	}
	return all
}

func rankingOf(r *latchkeyv1.UsageRanking) rankingJSON {
	ranking := rankingJSON{Rows: []usageRowJSON{}, Count: r.GetCount(), Bytes: r.GetBytes(), Estimated: r.GetEstimated()}
	for _, row := range r.GetRows() {
		ranking.Rows = append(ranking.Rows, usageRowJSON{
			Name: readable(row.GetName()), NameBase64: base64.StdEncoding.EncodeToString(row.GetName()), Count: row.GetCount(), Bytes: row.GetBytes(),
		})
	}
	return ranking
}

func usageRoute(calls latchkeyv1.UsageClient) mount.Route {
	serve := func(ctx context.Context, decode func(any) error) (any, error) {
		var r getUsageJSON
		var prefix []byte
		err := decode(&r)
		if err == nil && r.Prefix+r.PrefixBase64 != "" {
			prefix, err = decodeKey("prefix", r.Prefix, r.PrefixBase64)
		}
		if err != nil {
			return nil, err
		}
		report, err := calls.GetUsage(ctx, &latchkeyv1.GetUsageRequest{
			Prefix: prefix, WindowSeconds: r.WindowSeconds, Limit: r.Limit, ByCount: r.ByCount, WritesOnly: r.WritesOnly,
		})
		return UsageOf(report), err
	}
	return mount.Route{Method: http.MethodPost, Path: "usage", Request: getUsageJSON{}, Response: Usage{}, Serve: serve}
}
