package client

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A holder and a waiter go through the start of authentication and both rotations of docs/operate/security.md.
func TestCredentialsRotate(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 1)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	must := func(_ any, err error) { t.Helper(); check(t, err) }
	var current atomic.Pointer[[2]string]
	current.Store(&[2]string{"blue", "old"})
	c := New(dial(t, WithCredentials(clientv3.Config{}, func(context.Context) (string, string, error) {
		now := current.Load()
		return now[0], now[1], nil
	}), nodes...).Client)
	holder, waiter := open(t, c, longTTL, ""), open(t, c, longTTL, "")

	admin := dial(t, clientv3.Config{Username: "root", Password: "old"}, nodes...)
	must(admin.RoleAdd(ctx, "root"))
	must(admin.RoleAdd(ctx, "jobs"))
	must(admin.RoleGrantPermission(ctx, "jobs", "a", "b", clientv3.PermissionType(clientv3.PermReadWrite)))
	for user, role := range map[string]string{"root": "root", "blue": "jobs", "green": "jobs"} {
		must(admin.UserAdd(ctx, user, "old"))
		must(admin.UserGrantRole(ctx, user, role))
	}
	must(admin.AuthEnable(ctx))

	held, err := holder.Acquire(ctx, "a")
	check(t, err)
	results := make(chan error, 2)
	go func() { _, err := waiter.Acquire(ctx, "a"); results <- err }()
	eventually(t, "a waiter", func() bool { return entryOf(t, waiter) != nil })
	position := entryOf(t, waiter).CreateRevision

	current.Store(&[2]string{"green", "old"})
	must(admin.UserDelete(ctx, "blue"))
	check(t, renewer{Session: holder}.byService(ctx, &request{c: c}))

	// The lock changes hands while the callback is stale.
	must(admin.UserChangePassword(ctx, "green", "new"))
	must(admin.Delete(ctx, held.Key()))
	for range 2 {
		_, err = c.Open(ctx, longTTL)
		wantError(t, err, rpctypes.ErrAuthFailed)
	}
	current.Store(&[2]string{"green", "new"})
	check(t, <-results)
	if got := entryOf(t, waiter).CreateRevision; got != position {
		t.Errorf("the waiter has token %d, want %d", got, position)
	}
	eventually(t, "the loss notice", func() bool { return held.Lost() != nil })
}
