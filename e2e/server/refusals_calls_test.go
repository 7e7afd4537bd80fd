//go:build integration

package server

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// longTTL is a time in milliseconds that outlasts the test.
const longTTL = 600_000

// refusedWriter prepares the calls of TestRefusedCallsChangeNothing. Each call has a key or a held lock of its own.
type refusedWriter struct {
	shardAdmin

	// token is the auth token of the calls, if any.
	token string
	// stream is opened by its first call, and sent counts its calls.
	stream latchkeyv1.LockStream_OpenClient
	sent   uint64
}

// writingCalls are calls by name.
type writingCalls map[string]func() error

func (w *refusedWriter) credentials() metadata.MD {
	if w.token == "" {
		return nil
	}
	return metadata.Pairs("token", w.token)
}

// post returns an HTTP call.
func (w *refusedWriter) post(path, format string, args ...any) func() error {
	return func() error {
		var headers []string
		if w.token != "" {
			headers = []string{"Authorization", w.token}
		}
		if code, body := w.call(path, fmt.Sprintf(format, args...), headers...); code != http.StatusOK {
			return fmt.Errorf("status %d: %.300s", code, body)
		}
		return nil
	}
}

// send returns a call on the lock stream.
func (w *refusedWriter) send(call *latchkeyv1.Call) func() error {
	return func() error {
		if w.stream == nil {
			ctx, cancel := context.WithTimeout(w.t.Context(), harness.LongWait)
			w.t.Cleanup(cancel)
			stream, err := latchkeyv1.NewLockStreamClient(w.Conn).Open(metadata.NewOutgoingContext(ctx, w.credentials()))
			w.stream = harness.Must(w.t, stream, err)
		}
		w.sent++
		call.Id = w.sent
		harness.Must(w.t, call, w.stream.Send(&latchkeyv1.CallBatch{Calls: []*latchkeyv1.Call{call}}))
		for {
			batch, err := w.stream.Recv()
			if results := harness.Must(w.t, batch, err).Results; len(results) > 0 {
				if results[0].GetError() == nil {
					return nil
				}
				failure := &status.Status{}
				return errors.New(harness.Must(w.t, failure, proto.Unmarshal(results[0].GetError(), failure)).Message)
			}
		}
	}
}

// hold acquires a lock as the client "c" with the request ID "1", and returns its token. session is in hexadecimal, or empty.
func (w *refusedWriter) hold(name, session string) int64 {
	life := fmt.Sprintf(`"lease_time_ms":%d`, longTTL)
	if session != "" {
		life = fmt.Sprintf(`"session_id":%q`, session)
	}
	w.want(200, "", "/api/v1/locks/acquire", fmt.Sprintf(`{"lock_key":%q,"client_id":"c","request_id":"1",%s}`, name, life))
	return w.Revision()
}

// session opens a session that holds a lock.
func (w *refusedWriter) session(lock string) (id, token int64) {
	s, err := latchkeyv1.NewLocksClient(w.Conn).OpenSession(w.Bound(), &latchkeyv1.OpenSessionRequest{ClientId: "c", TtlMs: longTTL})
	id = harness.Must(w.t, s, err).SessionId
	return id, w.hold(lock, fmt.Sprintf("%x", id))
}

// etcdCalls returns the writing calls of etcd's API.
func (w *refusedWriter) etcdCalls() writingCalls {
	const lease, election = 7, "/v3/election/"
	b64 := func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }
	long := b64(strings.Repeat("v", 100))
	w.Grant(lease, longTTL/1000)
	w.PutRequest(&pb.PutRequest{Key: []byte("r/leased"), Lease: w.Grant(lease+1, longTTL/1000)})
	w.Put("r/plain", "v")
	contend := func(name, value string) string {
		return fmt.Sprintf(`{"name":%q,"lease":%d,"value":%q}`, b64(name), lease, value)
	}
	lead := func(name string) string {
		w.want(200, "", election+"campaign", contend(name, ""))
		return fmt.Sprintf(`{"leader":{"key":%q,"rev":%d,"lease":%d},"value":%q}`, b64(name+"/7"), w.Revision(), lease, long)
	}
	for _, name := range []string{"r/lock", "r/campaign", "r/unlock"} {
		lead(name)
	}
	put, large := fmt.Sprintf(`{"key":%q,"value":%q}`, b64("r/new"), long), b64("r/large")
	return writingCalls{
		"put":                 w.post("/v3/kv/put", "%s", put),
		"put with prev_kv":    w.post("/v3/kv/put", `{"key":%q,"prev_kv":true}`, large),
		"delete":              w.post("/v3/kv/deleterange", `{"key":%q}`, b64("r/plain")),
		"delete with prev_kv": w.post("/v3/kv/deleterange", `{"key":%q,"prev_kv":true}`, large),
		"txn":                 w.post("/v3/kv/txn", `{"success":[{"request_put":%s}]}`, put),
		"txn with a read":     w.post("/v3/kv/txn", `{"success":[{"request_put":%s},{"request_range":{"key":%q}}]}`, put, large),
		"grant":               w.post("/v3/lease/grant", `{"TTL":600}`),
		"revoke":              w.post("/v3/lease/revoke", `{"ID":%d}`, lease+1),
		"new lock":            w.post("/v3/lock/lock", `{"name":%q}`, b64("r/free")),
		"lock again":          w.post("/v3/lock/lock", "%s", contend("r/lock", "")),
		"unlock":              w.post("/v3/lock/unlock", `{"key":%q}`, b64("r/unlock/7")),
		"new campaign":        w.post(election+"campaign", `{"name":%q}`, b64("r/vacant")),
		"campaign again":      w.post(election+"campaign", "%s", contend("r/campaign", long)),
		"proclaim":            w.post(election+"proclaim", "%s", lead("r/proclaim")),
		"stale proclaim":      w.post(election+"proclaim", `{"leader":{"key":%q,"rev":1,"lease":%d}}`, b64("r/lock/7"), lease),
		"resign":              w.post(election+"resign", "%s", lead("r/resign")),
	}
}

// lockCalls returns the writing calls of the lock API.
func (w *refusedWriter) lockCalls() writingCalls {
	const locks, sessions = "/api/v1/locks/", "/api/v1/sessions"
	acquire := func(name, request string, block int) func() error {
		return w.post(locks+"acquire", `{"lock_key":%q,"client_id":"c","request_id":%q,"lease_time_ms":%d,"block_time_ms":%d}`,
			name, request, longTTL, block)
	}
	held := func(call, more string) func() error {
		return w.post(locks+call, `{"lock_key":%q,"fencing_token":%d,%s}`, "r/"+call, w.hold("r/"+call, ""), more)
	}
	w.hold("r/retry", "")
	kept, _ := w.session("r/kept")
	closed, _ := w.session("r/closed")
	return writingCalls{
		"new acquire":             acquire("r/acquire", "1", 0),
		"acquire again":           acquire("r/retry", "1", 0),
		"reenter":                 acquire("r/retry", "2", 0),
		"blocking acquire":        acquire("r/blocking", "1", longTTL),
		"blocking acquire again":  acquire("r/retry", "1", longTTL),
		"blocking reenter":        acquire("r/retry", "3", longTTL),
		"acquire in a long queue": acquire("r/long", "1", longTTL),
		"acquire of two":          w.post(locks+"acquire", `{"keys":["r/one","r/two"],"client_id":"c","lease_time_ms":%d}`, longTTL),
		"renew":                   held("renew", `"client_id":"c","extend_time_ms":1200000`),
		"release":                 held("release", `"client_id":"c"`),
		"force-release":           held("force-release", `"reason":"test"`),
		"open session":            w.post(sessions, `{"client_id":"c","ttl_ms":%d}`, longTTL),
		"session acquire":         w.post(locks+"acquire", `{"lock_key":"r/session","client_id":"c","session_id":"%x"}`, kept),
		"session reenter":         w.post(locks+"acquire", `{"lock_key":"r/kept","client_id":"c","session_id":"%x"}`, kept),
		"renew session":           w.post(sessions+"/renew", `{"session_id":"%x"}`, kept),
		"close session":           w.post(sessions+"/close", `{"session_id":"%x"}`, closed),
	}
}

// streamCalls returns the writing calls of the lock stream.
func (w *refusedWriter) streamCalls() writingCalls {
	acquire := func(name, request string, block int64) func() error {
		return w.send(&latchkeyv1.Call{Request: &latchkeyv1.Call_Acquire{Acquire: &latchkeyv1.AcquireRequest{
			LockKey: name, ClientId: "c", RequestId: request, LeaseTimeMs: longTTL, BlockTimeMs: block,
		}}})
	}
	w.hold("r/stream-retry", "")
	session, token := w.session("r/stream-remove")
	return writingCalls{
		"stream acquire":                 acquire("r/stream-acquire", "1", 0),
		"stream acquire again":           acquire("r/stream-retry", "1", 0),
		"stream reenter":                 acquire("r/stream-retry", "2", 0),
		"stream blocking acquire":        acquire("r/stream-blocking", "1", longTTL),
		"stream blocking acquire again":  acquire("r/stream-retry", "1", longTTL),
		"stream acquire in a long queue": acquire("r/long", "2", longTTL),
		"stream session acquire": w.send(&latchkeyv1.Call{Request: &latchkeyv1.Call_Acquire{
			Acquire: &latchkeyv1.AcquireRequest{LockKey: "r/stream-session", ClientId: "c", SessionId: session},
		}}),
		"stream renew": w.send(&latchkeyv1.Call{Request: &latchkeyv1.Call_Renew{Renew: &latchkeyv1.RenewRequest{
			LockKey: "r/stream-renew", ClientId: "c", FencingToken: w.hold("r/stream-renew", ""), ExtendTimeMs: 2 * longTTL,
		}}}),
		"stream release": w.send(&latchkeyv1.Call{Request: &latchkeyv1.Call_Release{
			Release: &latchkeyv1.ReleaseRequest{LockKey: "r/stream-release", ClientId: "c", FencingToken: w.hold("r/stream-release", "")},
		}}),
		"stream renew session": w.send(&latchkeyv1.Call{Request: &latchkeyv1.Call_RenewSession{
			RenewSession: &latchkeyv1.RenewSessionRequest{SessionId: session},
		}}),
		"stream remove": w.send(&latchkeyv1.Call{Request: &latchkeyv1.Call_Remove{
			Remove: &latchkeyv1.QueueEntry{Key: fmt.Appendf(nil, "r/stream-remove/%x", session), FencingToken: token},
		}}),
	}
}
