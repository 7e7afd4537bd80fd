//go:build integration

package node

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
)

// post makes a call of the lock API whose body is formatted.
func (u *lockUser) post(want int, path, format string, args ...any) object {
	u.Helper()
	return u.call(want, http.MethodPost, path, fmt.Sprintf(format, args...))
}

// cycle acquires and releases a lock with a large entry, and returns false if the store is full.
func (u *lockUser) cycle() bool {
	u.Helper()
	status, g, err := u.try(u.Context(), http.MethodPost, "locks/acquire",
		fmt.Sprintf(`{"lock_key":"cycle","lease_time_ms":60000,"metadata":%q}`, strings.Repeat("x", 4000)))
	check(u.T, err)
	if status == http.StatusInsufficientStorage {
		return false
	}
	u.post(200, "locks/release", `{"lock_key":"cycle","fencing_token":%d}`, g.num("fencing_token"))
	return true
}

// A lock command that did not reach the router would still work, in more steps.
func TestLockCycleIsTwoEntries(t *testing.T) {
	c := newCluster(t, 1, "--initial-splits", "g,n,t")
	c.start(c.machines...)
	u, n := &lockUser{T: t, c: c}, maintenance{routed: c.machines[0].node.routed}
	before := n.Status().RaftAppliedIndex
	u.cycle()
	until(t, "the release is counted", func() bool { return n.Status().RaftAppliedIndex >= before+2 })
	_, current := n.router.Sizes()
	if entries := n.Status().RaftAppliedIndex - before; entries != 2 || current != 0 {
		t.Errorf("%d entries; %d bytes are still in use", entries, current)
	}
}

func TestLockHistoryIsCompactedNearTheQuota(t *testing.T) {
	for _, splits := range []string{"", "g"} {
		c := newCluster(t, 1, "--quota-backend-bytes", "200000", "--initial-splits", splits)
		c.start(c.machines...)
		u, n := &lockUser{T: t, c: c}, c.machines[0].node
		for i := range 100 { // twice the quota
			if !u.cycle() {
				t.Fatalf("the store is full after %d cycles", i)
			}
			until(t, "history is compacted", func() bool { return !n.member.Quota.Status().NearlyFull })
		}
		if retained, _ := n.router.Sizes(); retained < 50000 {
			t.Errorf("only %d bytes of history were kept", retained)
		}
	}
}

func TestLocksInAFullStore(t *testing.T) {
	c := newCluster(t, 1, "--quota-backend-bytes", "200000", "--auto-compaction-retention", "0")
	c.start(c.machines...)
	u := &lockUser{T: t, c: c}
	const acquire = `{"lock_key":"l","client_id":"a","lease_time_ms":60000,"lock_delay_ms":1000}`
	u.post(200, "locks/acquire", acquire)
	inner := u.post(200, "locks/acquire", acquire)
	for i := 0; u.cycle(); i++ {
		if i > 100 {
			t.Fatal("history was compacted against the operator's choice")
		}
	}
	token := inner.num("fencing_token")
	for _, lease := range []string{`"lease_time_ms":60000`, fmt.Sprintf(`"session_id":%q`, inner["session_id"])} {
		for _, block := range []int{0, 1000} {
			const retry = `{"lock_key":"l","client_id":"a",%s,"block_time_ms":%d,"request_id":%q}`
			u.post(507, "locks/acquire", retry, lease, block, "new")
			if g := u.post(200, "locks/acquire", retry, lease, block, inner["request_id"]); g.num("fencing_token") != token {
				t.Errorf("the holder's retry: %v", g)
			}
		}
	}
	u.post(200, "locks/renew", `{"lock_key":"l","client_id":"a","fencing_token":%d,"extend_time_ms":90000}`, token)
	u.post(200, "sessions/renew", `{"session_id":%q}`, inner["session_id"])
	const release = `{"lock_key":"l","client_id":"a","fencing_token":%d,"request_id":%q}`
	u.post(403, "locks/release", release, token, "unknown")
	if left := u.post(200, "locks/release", release, token, inner["request_id"]); left.num("holds") != 1 {
		t.Errorf("released: %v", left)
	}
	u.post(200, "locks/force-release", `{"lock_key":"l","fencing_token":%d,"reason":"r"}`, token)
}

func TestRefusalShowsLockDelay(t *testing.T) {
	c := newCluster(t, 1)
	c.start(c.machines...)
	u := &lockUser{T: t, c: c}
	const acquire = `{"lock_key":"l","lease_time_ms":60000,"lock_delay_ms":60000}`
	g := u.post(200, "locks/acquire", acquire)
	u.post(200, "sessions/close", `{"session_id":%q}`, g["session_id"])
	for _, o := range []object{u.post(409, "locks/acquire", acquire), u.call(200, http.MethodGet, "locks/l", "")} {
		if o.num("delayed_ms") == 0 || o.num("delayed_token") != g.num("fencing_token") {
			t.Errorf("%v", o)
		}
	}
}

func TestWaiterWithInvalidTokenLeaves(t *testing.T) {
	for _, keep := range []bool{false, true} {
		t.Run(fmt.Sprint("keep_position=", keep), func(t *testing.T) { testWaiterWithInvalidToken(t, keep) })
	}
}

func testWaiterWithInvalidToken(t *testing.T, keep bool) {
	t.Helper()
	c := newCluster(t, 1, "--bcrypt-cost", "4")
	c.start(c.machines...)
	url, token := (&lockUser{T: t, c: c}).next(), ""
	call := func(method, path, body string) object {
		status, answer, err := send(t.Context(), token, method, url+path, body)
		if err != nil || status != http.StatusOK {
			t.Fatalf("%s: %d %v, %v", path, status, answer, err)
		}
		return answer
	}
	const post, root = http.MethodPost, `{"name":"root","password":"root"}`
	call(post, "/v3/auth/user/add", root)
	call(post, "/v3/auth/user/grant", `{"user":"root","role":"root"}`)
	call(post, "/v3/auth/enable", `{}`)
	token = fmt.Sprint(call(post, "/v3/auth/authenticate", root)["token"])
	held := call(post, "/api/v1/locks/acquire", `{"lock_key":"l","lease_time_ms":600000}`)
	wait := fmt.Sprintf(`{"lock_key":"l","session_id":%q,"block_time_ms":600000,"request_id":"1","keep_position":%t}`,
		call(post, "/api/v1/sessions", `{"ttl_ms":600000}`)["session_id"], keep)
	waited, old := make(chan int, 1), token
	go func() {
		status, _, _ := send(t.Context(), old, post, url+"/api/v1/locks/acquire", wait)
		waited <- status
	}()
	until(t, "the request waits", func() bool { return len(call(http.MethodGet, "/api/v1/locks/l", "").in("waiters", 0)) > 0 })
	call(post, "/v3/auth/user/changepw", root) // invalidates the user's tokens
	token = fmt.Sprint(call(post, "/v3/auth/authenticate", root)["token"])
	call(post, "/api/v1/locks/release", fmt.Sprintf(`{"lock_key":"l","fencing_token":%d}`, held.num("fencing_token")))
	if status := <-waited; status != http.StatusUnauthorized {
		t.Errorf("the waiter got %d", status)
	}
	first := call(http.MethodGet, "/api/v1/locks/l", "").in("holders", 0)
	if kept := len(first) > 0; kept != keep {
		t.Fatalf("the first entry after the refusal is %v", first)
	}
	if retry := call(post, "/api/v1/locks/acquire", wait); keep && retry.num("fencing_token") != first.num("fencing_token") {
		t.Errorf("the retry got %v instead of the entry %v", retry, first)
	}
}

// An open view stands in for a slow sweep.
func TestThrottleIsArmedWhileCompactionLags(t *testing.T) {
	c := newCluster(t, 1, "--quota-backend-bytes", "200000")
	c.start(c.machines...)
	u, n := &lockUser{T: t, c: c}, c.machines[0].node
	view := slices.Collect(maps.Values(n.replicas.Serving()))[0].Store().View()
	defer view.Close()
	for !n.member.Quota.Status().NearlyFull {
		u.cycle()
	}
	until(t, "the throttle is armed", func() bool { return n.member.Quota.Status().Throttling })
	view.Close()
	until(t, "the throttle is disarmed", func() bool { return !n.member.Quota.Status().Throttling })
	if size := n.router.DBSize(); size < 120000 || size >= 150000 {
		t.Errorf("the compaction left %d bytes", size)
	}
}
