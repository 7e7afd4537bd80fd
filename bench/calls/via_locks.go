package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// unaryOnly is embedded by the interfaces that have no streams.
type unaryOnly struct{}

func (unaryOnly) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, errors.ErrUnsupported
}

// lockHTTP calls the Locks service through its HTTP form.
type lockHTTP struct {
	unaryOnly
	url string
}

var (
	lockPaths = map[string]string{
		"Acquire": "locks/acquire", "Renew": "locks/renew", "Release": "locks/release", "Validate": "locks/validate",
		"ForceRelease": "locks/force-release", "OpenSession": "sessions", "RenewSession": "sessions/renew", "CloseSession": "sessions/close",
	}
	sessionField = regexp.MustCompile(`"session_id":\s*"[0-9a-f]+"`)
	// entryKeyField is text over HTTP, but base64 for protojson.
	entryKeyField = regexp.MustCompile(`,"key":"[^"]*"`)
)

// convertSessions changes the base of all session IDs, which are hexadecimal over HTTP.
func convertSessions(text []byte, from, to int) []byte {
	return sessionField.ReplaceAllFunc(text, func(field []byte) []byte {
		id, _ := strconv.ParseUint(string(bytes.Split(field, []byte(`"`))[3]), from, 64) // a wrong ID fails the row's check
		return fmt.Appendf(nil, `"session_id":"%s"`, strconv.FormatUint(id, to))
	})
}

func (h lockHTTP) Invoke(ctx context.Context, method string, request, response any, _ ...grpc.CallOption) (err error) {
	var body []byte
	target := lockPaths[path.Base(method)]
	switch r := request.(type) {
	case *latchkeyv1.GetRequest:
		target = "locks/" + r.GetLockKey()
	case *latchkeyv1.ListRequest:
		target = "locks?" + listQuery(r).Encode()
	default:
		if body, err = toJSON(request); err != nil {
			return err
		}
		body = convertSessions(body, 10, 16)
	}
	if body, err = fetch(ctx, h.url+"/api/v1/"+target, body); err != nil {
		return err
	}
	body = entryKeyField.ReplaceAll(convertSessions(body, 16, 10), nil)
	if r, ok := request.(*latchkeyv1.AcquireRequest); ok && len(r.GetKeys()) == 0 { // a single grant is not nested
		if body, err = json.Marshal(map[string]any{"acquired": true, "grants": []json.RawMessage{body}}); err != nil {
			return err
		}
	}
	return fromJSON(body, response)
}

func listQuery(r *latchkeyv1.ListRequest) url.Values {
	query := url.Values{"prefix": {r.GetPrefix()}, "limit": {strconv.Itoa(int(r.GetLimit()))}}
	if r.GetCursor() != "" {
		query.Set("cursor", r.GetCursor())
	}
	if r.GetHolder() != "" {
		query.Set("holder", r.GetHolder())
	}
	if r.GetByWaiters() {
		query.Set("sort", "waiters")
	}
	return query
}

// lockStream calls the Locks service through a lock stream, one call at a time. The stream ends with the first call's context.
type lockStream struct {
	unaryOnly
	conn   *grpc.ClientConn
	stream latchkeyv1.LockStream_OpenClient
	lastID uint64
}

func (s *lockStream) Invoke(ctx context.Context, _ string, request, response any, _ ...grpc.CallOption) error {
	call := &latchkeyv1.Call{}
	switch r := request.(type) {
	case *latchkeyv1.AcquireRequest:
		call.Request = &latchkeyv1.Call_Acquire{Acquire: r}
	case *latchkeyv1.ReleaseRequest:
		call.Request = &latchkeyv1.Call_Release{Release: r}
	case *latchkeyv1.RenewRequest:
		call.Request = &latchkeyv1.Call_Renew{Renew: r}
	case *latchkeyv1.RenewSessionRequest:
		call.Request = &latchkeyv1.Call_RenewSession{RenewSession: r}
	default:
		return errors.ErrUnsupported
	}
	results, err := s.batch(ctx, call)
	if err != nil {
		return err
	}
	result := results[0].ProtoReflect()
	field := result.WhichOneof(result.Descriptor().Oneofs().ByName("response"))
	into, ok := response.(proto.Message)
	if !ok || field == nil || field.Message() != into.ProtoReflect().Descriptor() {
		return fmt.Errorf("unexpected result %v", results[0])
	}
	proto.Merge(into, result.Get(field).Message().Interface())
	return nil
}

// batch sends calls in one message, and returns their results in the same order. It fails if any call does.
func (s *lockStream) batch(ctx context.Context, calls ...*latchkeyv1.Call) (results []*latchkeyv1.CallResult, err error) {
	if s.stream == nil {
		if s.stream, err = latchkeyv1.NewLockStreamClient(s.conn).Open(ctx); err != nil {
			return nil, err
		}
	}
	first := s.lastID + 1
	for _, call := range calls {
		s.lastID++
		call.Id = s.lastID
	}
	if err := s.stream.Send(&latchkeyv1.CallBatch{Calls: calls}); err != nil {
		return nil, err
	}
	results = make([]*latchkeyv1.CallResult, len(calls))
	for missing := len(calls); missing > 0; {
		batch, err := s.stream.Recv()
		if err != nil {
			return nil, err
		}
		for _, r := range batch.GetResults() {
			if r.GetError() != nil || r.GetId() < first || r.GetId() > s.lastID || results[r.GetId()-first] != nil {
				return nil, fmt.Errorf("unexpected result %v", r)
			}
			results[r.GetId()-first] = r
			missing--
		}
	}
	return results, nil
}
