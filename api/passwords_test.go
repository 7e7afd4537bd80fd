package api

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// runLogins verifies the passwords of one user, with one hash at a time.
type loginTest struct {
	passwordWork

	t     *testing.T
	users *auth.State
}

func withLogins(t *testing.T, test func(*loginTest)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		l := &loginTest{cpu: budget.NewSet(budget.Limits{CPU: 1}).CPU, t: t}
		l.setPassword("right")
		test(l)
	})
}

func (l *loginTest) setPassword(password string) {
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	check(l.t, err)
	l.users = &auth.State{Users: map[string]*auth.User{"u": {Name: "u", Hash: hash}}}
	l.users.Enabled, l.users.Revision = true, 7
}

func (l *loginTest) want(password string, want error) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), time.Minute)
	defer cancel()
	l.took.Store(int64(time.Second))
	if revision, err := l.verify(ctx, l.users, "u", password); !errors.Is(err, want) || err == nil && revision != l.users.Revision {
		l.t.Errorf("login with %q: revision %d, %v; want %v", password, revision, err, want)
	}
}

func (l *loginTest) occupyCPU() (release func()) {
	turn, err := l.cpu.Acquire(l.t.Context(), 1)
	check(l.t, err)
	return turn.Release
}

func TestQueuedLoginsShareAHash(t *testing.T) {
	withLogins(t, func(l *loginTest) {
		release := l.occupyCPU()
		var fleet sync.WaitGroup
		for range 100 {
			fleet.Go(func() { l.want("right", nil) })
		}
		for range 3 {
			fleet.Go(func() { l.want("wrong", auth.ErrFailed) })
		}
		synctest.Wait()
		release()
		fleet.Wait()
		diff(l.t, uint64(1+3), l.hashes.Load())
	})
}

func TestVerifiedPasswordEndsWithItsHash(t *testing.T) {
	withLogins(t, func(l *loginTest) {
		l.want("right", nil)
		l.users.Revision++
		l.want("right", nil)
		l.setPassword("new")
		l.want("right", auth.ErrFailed)
		l.want("new", nil)
		l.users.Users["u"].NoPassword = true
		l.want("new", auth.ErrNoPasswordUser)
		l.users.Users["u"].NoPassword, l.users.Enabled = false, false
		l.want("new", auth.ErrNotEnabled)
		l.users.Users, l.users.Enabled = nil, true
		l.want("new", auth.ErrFailed)
	})
}

func TestCacheGivesNoFreeGuesses(t *testing.T) {
	withLogins(t, func(l *loginTest) {
		for range 2 {
			l.want("right", nil)
			release := l.occupyCPU()
			l.want("right", nil)
			l.want("wrong", budget.ErrExhausted)
			l.want("right", budget.ErrExhausted)
			release()
		}
		diff(l.t, uint64(1), l.hashes.Load())
	})
}

func TestVerifiedPasswordsAreKeyedAndBounded(t *testing.T) {
	var v, other verifiedPasswords
	u := &auth.User{Hash: []byte("hash")}
	c := v.credential(u, "p")
	if c.mac == other.credential(u, "p").mac || c.mac == v.credential(new(auth.User), "p").mac {
		t.Error("a password has the same digest in another process or for another user")
	}
	for i := range uint32(maxVerified + 10) {
		binary.BigEndian.PutUint32(c.account[:], i)
		v.add(c)
	}
	diff(t, maxVerified, len(v.entries))
	diff(t, true, v.match(c))
}
