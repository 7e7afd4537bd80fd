//go:build integration && clients

package contract

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// transientScenarios check promises 9 to 11: a proxy's error, a timeout and a new password cost no lock.
// A revoked permission is no transient failure.
func transientScenarios() []scenario {
	return []scenario{
		{"proxy_404", func(e *env) { proxyRestarts(e, http.StatusNotFound) }},
		{"proxy_403", func(e *env) { proxyRestarts(e, http.StatusForbidden) }},
		{"busy_timeout", busyTimeout},
		{"password_rotation", passwordRotation},
		{"revoked_waiter", revokedWaiter},
		{"lost_login", lostLoginIsRepeated},
		{"revoked_token", func(e *env) { tokenIsRevoked(e, false) }},
		{"password_callback_hangs", func(e *env) { tokenIsRevoked(e, true) }},
	}
}

// proxyRestarts has the only endpoint close its connections and then respond in plain text, as Traefik does until it
// has loaded its routes.
func proxyRestarts(e *env, status int) {
	e.relay = new(relay)
	e.connect(1)
	c := e.contend(shortTTL)
	var rejected atomic.Bool
	e.relay.instead.Store(new(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		rejected.Store(true)
		http.Error(w, http.StatusText(status), status)
	})))
	e.links[0].Reset()
	c.waiter.quiet(2600 * time.Millisecond) // longer than a renewal interval
	e.relay.instead.Store(nil)
	e.require(rejected.Load(), "a rejected request")
	c.survive(shortTTL)
}

// busyTimeout delays the responses, so that the attempts of an acquire overlap when it times out.
func busyTimeout(e *env) {
	const attempts = 8
	e.relay = new(relay)
	e.relay.delay.Store(int64(100 * time.Millisecond))
	e.connect(3)
	first := e.enqueue()
	w := e.spawn("lock", "waiter", longTTL, "wait_ms=1000", fmt.Sprint("attempts=", attempts))
	w.send("start")
	for range attempts {
		w.expect("timeout")
	}
	w.expect("done")
	e.awaitQueue(harness.Promptly, first)
}

// passwordRotation changes the password before the workers' callbacks know the new one.
func passwordRotation(e *env) {
	file, store := e.startWithAuth()
	store("wrong")
	stranger := e.spawn("lock", "stranger", longTTL, "credentials="+file)
	stranger.send("start")
	stranger.expect("error")

	store("old")
	c := e.contend(shortTTL, "credentials="+file)
	_, err := e.etcd.UserChangePassword(e.bound(), "worker", "new")
	check(e.T, err)
	c.holder.quiet(2600 * time.Millisecond) // longer than a renewal interval
	check(e.T, os.Remove(file))
	c.holder.quiet(time.Second)
	store("new")
	c.survive(shortTTL)
}

// revokedWaiter takes the permission from a waiter, which must fail without waiting for its turn.
func revokedWaiter(e *env) {
	file, store := e.startWithAuth()
	store("old")
	blocker := e.enqueue()
	waiter := e.spawn("lock", "waiter", longTTL, "credentials="+file)
	waiter.send("start")
	e.awaitEntry(2)
	_, err := e.etcd.UserRevokeRole(e.bound(), "worker", "worker")
	check(e.T, err)
	waiter.expect("error")
	e.awaitQueue(harness.Promptly, blocker)
}

// tokenIsRevoked makes a holder and a waiter log in again with the same password. If their callbacks hang, the last result stands in.
func tokenIsRevoked(e *env, callbackHangs bool) {
	file, store := e.startWithAuth()
	store("old")
	c := e.contend(shortTTL, "credentials="+file)
	if callbackHangs {
		check(e.T, syscall.Mkfifo(file+".fifo", 0o600))
		check(e.T, os.Rename(file+".fifo", file))
	}
	_, err := e.etcd.UserChangePassword(e.bound(), "worker", "old")
	check(e.T, err)
	c.survive(shortTTL + expiryLag)
}

// lostLoginIsRepeated never responds to the first login.
func lostLoginIsRepeated(e *env) {
	e.relay = new(relay)
	file, store := e.startWithAuth()
	store("old")
	var lost atomic.Bool
	e.relay.set(func(_ http.ResponseWriter, c *call) bool {
		if !c.is("authenticate") || lost.Swap(true) {
			return false
		}
		<-c.Context().Done()
		return true
	})
	_, token := e.holder(longTTL, "credentials="+file)
	e.wantQueue(token)
	e.require(lost.Load(), "a lost login")
}

// enableAuth adds the user "worker", who may use the scenario's lock, and logs the scenario's client in as root.
func (e *env) enableAuth(password string) {
	ctx, must := e.bound(), func(_ any, err error) { check(e.T, err) }
	for _, name := range []string{"root", "worker"} {
		must(e.etcd.RoleAdd(ctx, name))
		must(e.etcd.UserAdd(ctx, name, password))
		must(e.etcd.UserGrantRole(ctx, name, name))
	}
	must(e.etcd.RoleGrantPermission(ctx, "worker", e.name+"/", e.name+"0", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(e.etcd.AuthEnable(ctx))
	root, err := clientv3.New(clientv3.Config{Endpoints: e.etcd.Endpoints(), Username: "root", Password: password, Logger: e.etcd.GetLogger()})
	check(e.T, err)
	e.Cleanup(func() { _ = root.Close() })
	e.etcd = root
}

// startWithAuth starts a node with the password "old". It returns a credentials file and a function that writes it.
func (e *env) startWithAuth() (file string, store func(password string)) {
	e.cluster = startNodes(e.T, 1, "--bcrypt-cost", "4")
	e.enableAuth("old")
	e.connect(1)
	file = filepath.Join(e.TempDir(), "credentials")
	return file, func(password string) {
		check(e.T, os.WriteFile(file+".new", []byte("worker:"+password), 0o600))
		check(e.T, os.Rename(file+".new", file))
	}
}
