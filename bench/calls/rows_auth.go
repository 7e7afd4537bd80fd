package main

import (
	"context"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
)

const (
	root     = "root"
	password = "bench"
)

// authRows run with authentication, as root unless they log in again. A row with two calls undoes its own change.
func authRows() []row {
	permissions := dimension{unit: "permissions", small: 100}
	rows := on(withAuth,
		row{name: "auth-status", also: alsoJSON, run: authStatus},
		row{name: "auth-login", also: alsoJSON, run: func(t *trial) { t.each(func(int) { t.login(root) }) }},
		row{name: "auth-put", also: alsoJSON, run: putNew},
		row{name: "auth-get", also: alsoJSON, run: func(t *trial) { getOne(t, false) }},
		row{name: "user-add-delete", also: alsoJSON, run: addAndDeleteUser},
		row{name: "user-get", also: alsoJSON, run: getUser},
		row{name: "user-list", also: alsoJSON, run: listUsers},
		row{name: "user-password", also: alsoJSON, run: changePassword},
		row{name: "user-grant-revoke", also: alsoJSON, run: grantAndRevokeRole},
		row{name: "role-add-delete", also: alsoJSON, run: addAndDeleteRole},
		row{name: "role-list", also: alsoJSON, run: listRoles},
		row{name: "role-get", by: permissions, also: alsoJSON, run: getRole},
		row{name: "role-grant-revoke", by: permissions, also: alsoJSON, run: grantAndRevokePermission},
		row{name: "permissions-get", by: permissions, run: getAsTenant},
		row{name: "permissions-txn", by: permissions, run: txnAsTenant},
		row{name: "auth-disable-enable-login", also: alsoJSON, run: disableAndEnable},
	)
	for i, r := range rows {
		rows[i].run = func(t *trial) {
			shared(t, "auth", func() bool {
				t.addUser(root)
				return t.done(t.auth().AuthEnable(t.ctx, &pb.AuthEnableRequest{}))
			})
			t.ctx = t.login(root)
			r.run(t)
		}
	}
	return rows
}

// done checks a response that has nothing but a header.
func (t *trial) done(resp interface{ GetHeader() *pb.ResponseHeader }, err error) bool {
	return t.check(err, resp.GetHeader().GetClusterId() != 0)
}

// login returns a context with a new token of a user.
func (t *trial) login(user string) context.Context {
	resp, err := t.auth().Authenticate(metadata.NewOutgoingContext(t.ctx, nil), &pb.AuthenticateRequest{Name: user, Password: password})
	t.check(err, resp.GetToken() != "")
	return metadata.NewOutgoingContext(t.ctx, metadata.Pairs(rpctypes.TokenFieldNameGRPC, resp.GetToken()))
}

// addUser adds a user with a role of the same name.
func (t *trial) addUser(name string) string {
	t.done(t.auth().UserAdd(t.ctx, &pb.AuthUserAddRequest{Name: name, Password: password}))
	t.done(t.auth().RoleAdd(t.ctx, &pb.AuthRoleAddRequest{Name: name}))
	t.done(t.auth().UserGrantRole(t.ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name}))
	return name
}

func (t *trial) spareUser() string {
	return shared(t, "spare", func() string { return t.addUser("spare") })
}

func (t *trial) permit(role string, key []byte) bool {
	permission := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: key, RangeEnd: after(key)}
	return t.done(t.auth().RoleGrantPermission(t.ctx, &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: permission}))
}

// tenant returns a user and role with a permission for each of the first keys.
func (t *trial) tenant() string {
	return shared(t, "tenant", func() string {
		name := t.addUser("tenant")
		t.load(0, t.size, 0, 1)
		many(t, t.size, func(i int) bool { return t.permit(name, t.key(i)) })
		return name
	})
}

func authStatus(t *trial) {
	t.each(func(int) {
		resp, err := t.auth().AuthStatus(t.ctx, &pb.AuthStatusRequest{})
		t.check(err, resp.GetEnabled())
	})
}

func addAndDeleteUser(t *trial) {
	t.each(func(i int) {
		name := fmt.Sprint("user", i)
		t.done(t.auth().UserAdd(t.ctx, &pb.AuthUserAddRequest{Name: name, Password: password}))
		t.done(t.auth().UserDelete(t.ctx, &pb.AuthUserDeleteRequest{Name: name}))
	})
}

func getUser(t *trial) {
	t.each(func(int) {
		resp, err := t.auth().UserGet(t.ctx, &pb.AuthUserGetRequest{Name: root})
		t.check(err, slices.Contains(resp.GetRoles(), root))
	})
}

func listUsers(t *trial) {
	t.each(func(int) {
		resp, err := t.auth().UserList(t.ctx, &pb.AuthUserListRequest{})
		t.check(err, slices.Contains(resp.GetUsers(), root))
	})
}

func changePassword(t *trial) {
	name := t.spareUser()
	t.each(func(int) {
		t.done(t.auth().UserChangePassword(t.ctx, &pb.AuthUserChangePasswordRequest{Name: name, Password: password}))
	})
}

func grantAndRevokeRole(t *trial) {
	name := t.spareUser()
	t.each(func(int) {
		t.done(t.auth().UserRevokeRole(t.ctx, &pb.AuthUserRevokeRoleRequest{Name: name, Role: name}))
		t.done(t.auth().UserGrantRole(t.ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name}))
	})
}

func addAndDeleteRole(t *trial) {
	t.each(func(i int) {
		name := fmt.Sprint("role", i)
		t.done(t.auth().RoleAdd(t.ctx, &pb.AuthRoleAddRequest{Name: name}))
		t.done(t.auth().RoleDelete(t.ctx, &pb.AuthRoleDeleteRequest{Role: name}))
	})
}

func listRoles(t *trial) {
	t.each(func(int) {
		resp, err := t.auth().RoleList(t.ctx, &pb.AuthRoleListRequest{})
		t.check(err, slices.Contains(resp.GetRoles(), root))
	})
}

func getRole(t *trial) {
	name := t.tenant()
	t.each(func(int) {
		resp, err := t.auth().RoleGet(t.ctx, &pb.AuthRoleGetRequest{Role: name})
		t.check(err, len(resp.GetPerm()) == t.size)
	})
}

func grantAndRevokePermission(t *trial) {
	name := t.tenant()
	t.each(func(i int) {
		key := t.key(t.size + i)
		t.permit(name, key)
		t.done(t.auth().RoleRevokePermission(t.ctx, &pb.AuthRoleRevokePermissionRequest{Role: name, Key: key, RangeEnd: after(key)}))
	})
}

func getAsTenant(t *trial) {
	t.ctx = t.login(t.tenant())
	getAt(t, 0)
}

// txnAsTenant writes one key for each of the user's permissions.
func txnAsTenant(t *trial) {
	t.ctx = t.login(t.tenant())
	r := &pb.TxnRequest{}
	for i := range t.size {
		r.Success = append(r.Success, putOp(t.key(i), t.value(i, 0)))
	}
	t.each(func(int) { t.txn(r) })
}

func disableAndEnable(t *trial) {
	ctx := t.ctx
	t.each(func(int) {
		t.done(t.auth().AuthDisable(ctx, &pb.AuthDisableRequest{}))
		t.done(t.auth().AuthEnable(metadata.NewOutgoingContext(t.ctx, nil), &pb.AuthEnableRequest{}))
		ctx = t.login(root)
	})
}
