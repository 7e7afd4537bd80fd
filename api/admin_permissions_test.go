package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/latchkey-db/latchkey/api/admin"
	"github.com/latchkey-db/latchkey/latchkeytest"
)

// The results of a call. A denial is the server's message.
const (
	admitted     = "admitted"
	needsLogin   = "etcdserver: user name is empty"
	needsRoot    = "etcdserver: permission denied"
	needsReadAll = "etcdserver: permission denied: the user needs read permission for all keys, or the root role"
)

// adminCalls has the denial that a user with too few permissions gets from each gRPC method and HTTP route.
// A call may have needsReadAll only if it changes nothing, and its response contains no secret.
var adminCalls = map[string]string{
	"/latchkey.v1.Checks/CheckCluster":      needsReadAll,
	"/latchkey.v1.Members/ListMembers":      needsReadAll,
	"/latchkey.v1.Members/AllowMember":      needsRoot,
	"/latchkey.v1.Members/ExcludeMember":    needsRoot,
	"/latchkey.v1.Placement/ListShards":     needsReadAll,
	"/latchkey.v1.Placement/GetPlacement":   needsReadAll,
	"/latchkey.v1.Placement/Split":          needsRoot,
	"/latchkey.v1.Placement/Merge":          needsRoot,
	"/latchkey.v1.Placement/MoveReplica":    needsRoot,
	"/latchkey.v1.Placement/SetPlacement":   needsRoot,
	"/latchkey.v1.Placement/Drain":          needsRoot,
	"/latchkey.v1.Quotas/ListQuotas":        needsReadAll,
	"/latchkey.v1.Quotas/SetQuota":          needsRoot,
	"/latchkey.v1.Quotas/RemoveQuota":       needsRoot,
	"/latchkey.v1.Upgrades/GetUpgrade":      needsReadAll,
	"/latchkey.v1.Upgrades/FinalizeUpgrade": needsRoot,
	"/latchkey.v1.Usage/GetUsage":           needsReadAll,

	"GET budgets":          needsReadAll,
	"GET check":            needsReadAll,
	"GET placement":        needsReadAll,
	"POST placement/set":   needsRoot,
	"POST placement/drain": needsRoot,
	"GET quotas":           needsReadAll,
	"POST quotas/set":      needsRoot,
	"POST quotas/remove":   needsRoot,
	"GET shards":           needsReadAll,
	"POST shards/split":    needsRoot,
	"POST shards/merge":    needsRoot,
	"POST shards/move":     needsRoot,
	"POST usage":           needsReadAll,
}

// adminBodies are for the routes that reject an empty body before they check the caller.
var adminBodies = map[string]string{
	"shards/merge": `{"key":"m"}`, "quotas/set": `{"prefix":"p"}`, "quotas/remove": `{"prefix":"p"}`,
}

func TestAdminCallsCheckPermissions(t *testing.T) {
	n := startAdminNode(t)
	for call, denial := range adminCalls {
		want := map[string]string{"": needsLogin, "root": admitted, "narrow": denial, "writer": denial, "reader": denial, "halves": denial}
		if denial == needsReadAll {
			want["reader"], want["halves"] = admitted, admitted
		}
		for user, result := range want {
			if got := n.call(call, user); got != result {
				t.Errorf("%s as %q: %s, want %s", call, user, got, result)
			}
		}
	}

	var served methodNames
	service := new(admin.Service)
	service.Register(&served, nil)
	for _, route := range service.Routes(nil) {
		served = append(served, route.Method+" "+route.Path)
	}
	if diff := cmp.Diff(slices.Sorted(slices.Values(served)), slices.Sorted(maps.Keys(adminCalls))); diff != "" {
		t.Errorf("adminCalls needs one row for each call (-served +table):\n%s", diff)
	}
}

// A revocation applies to the next call, with the same token, and also to the routes that cache their results.
func TestRevokedReaderLosesAdminCalls(t *testing.T) {
	n := startAdminNode(t)
	want := func(result string) {
		t.Helper()
		for call, denial := range adminCalls {
			if denial != needsReadAll {
				continue
			}
			if got := n.call(call, "halves"); got != result {
				t.Errorf("%s: %s, want %s", call, got, result)
			}
		}
	}
	want(admitted)
	n.must(n.Client.RoleRevokePermission(n.as("root"), "upper", "m", "\x00"))
	want(needsReadAll)
	n.must(n.Client.UserGrantRole(n.as("root"), "halves", "read-all"))
	want(admitted)
	n.must(n.Client.UserRevokeRole(n.as("root"), "halves", "read-all"))
	want(needsReadAll)
}

// methodNames collects the full names of gRPC methods.
type methodNames []string

func (names *methodNames) RegisterService(service *grpc.ServiceDesc, _ any) {
	for _, m := range service.Methods {
		*names = append(*names, "/"+service.ServiceName+"/"+m.MethodName)
	}
	for _, s := range service.Streams {
		*names = append(*names, "/"+service.ServiceName+"/"+s.StreamName)
	}
}

// adminNode is a server with authentication.
type adminNode struct {
	*latchkeytest.Server

	t      *testing.T
	tokens map[string]string
}

func startAdminNode(t *testing.T) adminNode {
	t.Helper()
	n := adminNode{latchkeytest.Start(t, "--bcrypt-cost=4", "--log-level=error"), t, make(map[string]string)}
	ctx := t.Context()
	for _, role := range []struct {
		name, key, end string
		kind           clientv3.PermissionType
	}{
		{"read-all", "\x00", "\x00", clientv3.PermissionType(clientv3.PermRead)},
		{"write-all", "\x00", "\x00", clientv3.PermissionType(clientv3.PermWrite)},
		{"lower", "\x00", "m", clientv3.PermissionType(clientv3.PermRead)},
		{"upper", "m", "\x00", clientv3.PermissionType(clientv3.PermReadWrite)},
	} {
		n.must(n.Client.RoleAdd(ctx, role.name))
		n.must(n.Client.RoleGrantPermission(ctx, role.name, role.key, role.end, role.kind))
	}
	users := map[string][]string{
		"root": {"root"}, "reader": {"read-all"}, "halves": {"lower", "upper"}, "narrow": {"upper"}, "writer": {"write-all"},
	}
	for user, roles := range users {
		n.must(n.Client.UserAdd(ctx, user, "password"))
		for _, role := range roles {
			n.must(n.Client.UserGrantRole(ctx, user, role))
		}
	}
	n.must(n.Client.AuthEnable(ctx))
	for user := range users {
		login, err := n.Client.Authenticate(ctx, user, "password")
		n.must(login, err)
		n.tokens[user] = login.Token
	}
	return n
}

func (n adminNode) must(_ any, err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// as returns a context with the token of a user, or with none for "".
func (n adminNode) as(user string) context.Context {
	if user == "" {
		return n.t.Context()
	}
	return metadata.AppendToOutgoingContext(n.t.Context(), rpctypes.TokenFieldNameGRPC, n.tokens[user])
}

// call sends an empty request, and returns the result. A change rejects that request only after it has admitted the caller.
func (n adminNode) call(call, user string) string {
	n.t.Helper()
	changes := adminCalls[call] == needsRoot
	if method, path, isRoute := strings.Cut(call, " "); isRoute {
		return n.callRoute(method, path, user, changes)
	}
	ctx, cancel := context.WithCancel(n.as(user))
	defer cancel()
	stream, err := n.Client.ActiveConnection().NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, call)
	n.must(stream, err)
	n.must(nil, stream.SendMsg(new(emptypb.Empty)))
	s := status.Convert(stream.RecvMsg(new(emptypb.Empty)))
	switch {
	case s.Code() == codes.PermissionDenied, s.Message() == needsLogin:
		return s.Message()
	case s.Code() == codes.OK, changes && strings.HasPrefix(s.Message(), "latchkey: "):
		return admitted
	}
	return s.String()
}

func (n adminNode) callRoute(method, path, user string, changes bool) string {
	n.t.Helper()
	var body io.Reader
	if text, special := adminBodies[path]; special {
		body = strings.NewReader(text)
	} else if method == http.MethodPost {
		body = strings.NewReader("{}")
	}
	req, err := http.NewRequestWithContext(n.t.Context(), method, n.URL+"/api/v1/"+path, body)
	n.must(req, err)
	req.Close = true
	if user != "" {
		req.Header.Set("Authorization", n.tokens[user])
	}
	resp, err := http.DefaultClient.Do(req)
	n.must(resp, err)
	defer resp.Body.Close()
	var failure struct {
		Message string `json:"error"`
	}
	n.must(nil, json.NewDecoder(resp.Body).Decode(&failure))
	switch {
	case resp.StatusCode == http.StatusForbidden, resp.StatusCode == http.StatusUnauthorized:
		return failure.Message
	case resp.StatusCode == http.StatusOK, changes && resp.StatusCode < http.StatusInternalServerError:
		return admitted
	}
	return fmt.Sprint(resp.Status, " ", failure.Message)
}
