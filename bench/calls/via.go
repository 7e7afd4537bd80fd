package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// via is an interface of the server. Each is a grpc.ClientConnInterface, so a row is written once for all of them.
type via string

const (
	viaGRPC   via = ""
	viaJSON   via = "json"
	viaHTTP   via = "http"
	viaStream via = "stream"
)

var alsoJSON, alsoHTTP = []via{viaJSON}, []via{viaHTTP}

func (v via) connect(c *cluster) grpc.ClientConnInterface {
	switch v {
	case viaJSON:
		return gateway{c.url}
	case viaHTTP:
		return lockHTTP{url: c.url}
	case viaStream:
		return &lockStream{conn: c.conn}
	case viaGRPC:
	}
	return c.conn
}

// gatewayPaths maps the names of etcd's methods to their paths below /v3.
var gatewayPaths = map[string]string{
	"Range": "kv/range", "Put": "kv/put", "DeleteRange": "kv/deleterange", "Txn": "kv/txn", "Compact": "kv/compaction", "Watch": "watch",
	"LeaseGrant": "lease/grant", "LeaseRevoke": "lease/revoke", "LeaseKeepAlive": "lease/keepalive",
	"LeaseTimeToLive": "lease/timetolive", "LeaseLeases": "lease/leases",
	"MemberAdd": "cluster/member/add", "MemberRemove": "cluster/member/remove", "MemberUpdate": "cluster/member/update", "MemberList": "cluster/member/list",
	"Alarm": "maintenance/alarm", "Status": "maintenance/status", "Defragment": "maintenance/defragment", "Hash": "maintenance/hash",
	"HashKV": "maintenance/hashkv", "Snapshot": "maintenance/snapshot",
	"AuthEnable": "auth/enable", "AuthDisable": "auth/disable", "AuthStatus": "auth/status", "Authenticate": "auth/authenticate",
	"UserAdd": "auth/user/add", "UserGet": "auth/user/get", "UserList": "auth/user/list", "UserDelete": "auth/user/delete",
	"UserChangePassword": "auth/user/changepw", "UserGrantRole": "auth/user/grant", "UserRevokeRole": "auth/user/revoke",
	"RoleAdd": "auth/role/add", "RoleGet": "auth/role/get", "RoleList": "auth/role/list", "RoleDelete": "auth/role/delete",
	"RoleGrantPermission": "auth/role/grant", "RoleRevokePermission": "auth/role/revoke",
	"Lock": "lock/lock", "Unlock": "lock/unlock", "Campaign": "election/campaign", "Proclaim": "election/proclaim",
	"Leader": "election/leader", "Observe": "election/observe", "Resign": "election/resign",
}

// send sends a GET, or a POST if there is a body, with the auth token of ctx. It returns the body of a response with status 200.
func send(ctx context.Context, url string, body []byte) (io.ReadCloser, error) {
	method := http.MethodGet
	if body != nil {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if md, _ := metadata.FromOutgoingContext(ctx); len(md[rpctypes.TokenFieldNameGRPC]) > 0 {
		req.Header.Set("Authorization", md[rpctypes.TokenFieldNameGRPC][0])
	}
	req.Header.Set("Accept-Encoding", "identity")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		text, err := io.ReadAll(resp.Body)
		return nil, errors.Join(fmt.Errorf("%s: %s: %.200s", url, resp.Status, text), err, resp.Body.Close())
	}
	return resp.Body, nil
}

// fetch is like send, and reads the whole response.
func fetch(ctx context.Context, url string, body []byte) ([]byte, error) {
	response, err := send(ctx, url, body)
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(response)
	return text, errors.Join(err, response.Close())
}

func toJSON(message any) ([]byte, error) {
	m, _ := message.(proto.Message)
	return protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
}

func fromJSON(text []byte, message any) error {
	m, _ := message.(proto.Message)
	return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, m)
}

// gateway calls etcd's services through the JSON gateway.
type gateway struct{ url string }

func (g gateway) urlOf(method string) string { return g.url + "/v3/" + gatewayPaths[path.Base(method)] }

func (g gateway) Invoke(ctx context.Context, method string, request, response any, _ ...grpc.CallOption) error {
	body, err := toJSON(request)
	if err != nil {
		return err
	}
	if body, err = fetch(ctx, g.urlOf(method), body); err != nil {
		return err
	}
	return fromJSON(body, response)
}

func (g gateway) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return &gatewayStream{open: func(body []byte) (io.ReadCloser, error) { return send(ctx, g.urlOf(method), body) }}, nil
}

// gatewayStream is a stream on which each message is an HTTP request. The response to the last one lasts until the context ends.
type gatewayStream struct {
	grpc.ClientStream // nil: the rows call no other methods
	open              func(body []byte) (io.ReadCloser, error)
	body              io.ReadCloser
	lines             *json.Decoder
}

func (s *gatewayStream) SendMsg(message any) error {
	body, err := toJSON(message)
	if err != nil {
		return err
	}
	if s.body != nil { // read to the end, so that the connection is reused
		if _, err := io.Copy(io.Discard, s.body); err != nil {
			return err
		}
	}
	s.body, err = s.open(body)
	s.lines = json.NewDecoder(s.body)
	return err
}

func (*gatewayStream) CloseSend() error { return nil }

func (s *gatewayStream) RecvMsg(message any) error {
	var line struct{ Result, Error json.RawMessage }
	if err := s.lines.Decode(&line); err != nil {
		return err
	}
	if line.Result == nil {
		return fmt.Errorf("the stream failed: %s", line.Error)
	}
	return fromJSON(line.Result, message)
}
