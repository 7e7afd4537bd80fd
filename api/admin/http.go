package admin

import (
	"context"
	"encoding/base64"
	"net/http"
	"strings"
	"unicode/utf8"

	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/api/mount"
)

type splitJSON struct {
	Keys       []string `json:"keys"`
	KeysBase64 []string `json:"keys_base64"`
}

type mergeJSON struct {
	Key       string `json:"key"`
	KeyBase64 string `json:"key_base64"`
}

type moveJSON struct {
	Shard uint64 `json:"shard"`
	From  string `json:"from"`
	To    string `json:"to"`
}

type drainJSON struct {
	Node   string `json:"node"`
	Cancel bool   `json:"cancel"`
}

// Routes returns the endpoints under /api/v1: shards, placement, quotas, usage, budgets and check.
func (s *Service) Routes(conn grpc.ClientConnInterface) []mount.Route {
	h := handlers{latchkeyv1.NewPlacementClient(conn)}
	return append([]mount.Route{
		{Method: http.MethodGet, Path: "shards", Response: List{}, Serve: h.list},
		{Method: http.MethodPost, Path: "shards/split", Request: splitJSON{}, Response: List{}, Serve: h.split},
		{Method: http.MethodPost, Path: "shards/merge", Request: mergeJSON{}, Response: List{}, Serve: h.merge},
		{Method: http.MethodPost, Path: "shards/move", Request: moveJSON{}, Response: List{}, Serve: h.move},
		{Method: http.MethodGet, Path: "placement", Response: Status{}, Serve: h.status},
		{Method: http.MethodPost, Path: "placement/set", Request: settingsJSON{}, Response: Status{}, Serve: h.set},
		{Method: http.MethodPost, Path: "placement/drain", Request: drainJSON{}, Response: Status{}, Serve: h.drain},
		{Method: http.MethodGet, Path: "budgets", Response: budgetsJSON{}, Local: true, Serve: s.listBudgets},
		{Method: http.MethodGet, Path: "check", Response: checkJSON{}, Local: true, Serve: s.recentCheck},
		usageRoute(latchkeyv1.NewUsageClient(conn)),
	}, quotaHandlers{latchkeyv1.NewQuotasClient(conn)}.routes()...)
}

type handlers struct{ calls latchkeyv1.PlacementClient }

func (h handlers) list(ctx context.Context, _ func(any) error) (any, error) {
	list, err := h.calls.ListShards(ctx, &latchkeyv1.ListShardsRequest{})
	return ListOf(list), err
}

func (h handlers) split(ctx context.Context, decode func(any) error) (any, error) {
	var r splitJSON
	if err := decode(&r); err != nil {
		return nil, err
	}
	keys, err := decodeKeys("keys", r.Keys, r.KeysBase64)
	if err != nil {
		return nil, err
	}
	return result(h.calls.Split(ctx, &latchkeyv1.SplitRequest{Keys: keys}))
}

func (h handlers) merge(ctx context.Context, decode func(any) error) (any, error) {
	var r mergeJSON
	if err := decode(&r); err != nil {
		return nil, err
	}
	key, err := decodeKey("key", r.Key, r.KeyBase64)
	if err != nil {
		return nil, err
	}
	return result(h.calls.Merge(ctx, &latchkeyv1.MergeRequest{Key: key}))
}

func (h handlers) move(ctx context.Context, decode func(any) error) (any, error) {
	var r moveJSON
	if err := decode(&r); err != nil {
		return nil, err
	}
	stream, err := h.calls.MoveReplica(ctx, &latchkeyv1.MoveReplicaRequest{Shard: r.Shard, From: r.From, To: r.To})
	for err == nil {
		var p *latchkeyv1.MoveProgress
		if p, err = stream.Recv(); p.GetResult() != nil {
			return ListOf(p.GetResult()), nil
		}
	}
	return nil, err
}

func (h handlers) status(ctx context.Context, _ func(any) error) (any, error) {
	status, err := h.calls.GetPlacement(ctx, &latchkeyv1.GetPlacementRequest{})
	return StatusOf(status), err
}

func (h handlers) set(ctx context.Context, decode func(any) error) (any, error) {
	var r settingsJSON
	if err := decode(&r); err != nil {
		return nil, err
	}
	status, err := h.calls.SetPlacement(ctx, &latchkeyv1.SetPlacementRequest{
		ReplicationFactor: r.ReplicationFactor, Paused: r.Paused, AutoShard: r.AutoShard, DeadAfterSeconds: r.DeadAfterSeconds,
		SystemVoters: r.SystemVoters, PreferredLeaders: r.PreferredLeaders,
		WindowSeconds: r.WindowSeconds, SplitWritesPerSecond: r.SplitWritesPerSecond, SplitBytes: r.SplitBytes,
	})
	return StatusOf(status), err
}

func (h handlers) drain(ctx context.Context, decode func(any) error) (any, error) {
	var r drainJSON
	if err := decode(&r); err != nil {
		return nil, err
	}
	status, err := h.calls.Drain(ctx, &latchkeyv1.DrainRequest{Node: r.Node, Cancel: r.Cancel})
	return StatusOf(status), err
}

// decodeKey returns the key in a field or in its base64 variant.
func decodeKey(field, text, encoded string) ([]byte, error) {
	if (text == "") == (encoded == "") {
		return nil, invalid("give either %[1]s or %[1]s_base64", field)
	}
	keys, err := decodeKeys(field, []string{text}, []string{encoded})
	if err != nil {
		return nil, err
	}
	return append(keys[0], keys[1]...), nil // one of them is empty
}

// decodeKeys returns the keys of a field and of its base64 variant.
func decodeKeys(field string, texts, encoded []string) (keys [][]byte, _ error) {
	for _, text := range texts {
		// Encoders and decoders put this character in place of bytes that JSON cannot carry.
		if strings.ContainsRune(text, utf8.RuneError) {
			return nil, invalid("%[1]s contains U+FFFD or an unpaired surrogate; send binary keys as %[1]s_base64", field)
		}
		keys = append(keys, []byte(text))
	}
	for _, text := range encoded {
		key, err := base64.StdEncoding.DecodeString(text)
		if err != nil {
			return nil, invalid("%s_base64 is not valid base64: %v", field, err)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// result skips the progress of a reshard and returns its result.
func result(stream grpc.ServerStreamingClient[latchkeyv1.ReshardProgress], err error) (any, error) {
	for err == nil {
		var p *latchkeyv1.ReshardProgress
		if p, err = stream.Recv(); p.GetResult() != nil {
			return ListOf(p.GetResult()), nil
		}
	}
	return nil, err
}
