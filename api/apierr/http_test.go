package apierr

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace/tenant"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/mvcc"
)

func TestErrorCodesOfLowerLayers(t *testing.T) {
	for want, err := range map[string]error{
		"unauthenticated": auth.ErrOldRevision, "permission_denied": auth.ErrPermissionDenied, "entry_lost": lock.ErrLost,
		"deadlock": Deadlocked(&latchkeyv1.Deadlock{}), "compacted": mvcc.ErrCompacted, "corrupt": mvcc.ErrCorrupt,
		"too_many_requests": raft.ErrTooManyRequests, "too_many_holds": lock.ErrTooManyHolds, "too_many_waiters": lock.ErrTooManyWaiters,
		"rate_limited": &tenant.ExceededError{RetryAfter: time.Second}, "resource_exhausted": &tenant.ExceededError{},
		"no_space": ErrNoSpace, "unavailable": raft.ErrTimeout, "unimplemented": errSeveralShards, "internal": os.ErrInvalid,
	} {
		if got := CodeOf(LockStatus(err)); string(got) != want {
			t.Errorf("%v has the code %q, want %q", err, got, want)
		}
	}
}

func TestErrorCodesAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/lock-api.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, code := range slices.AppendSeq(slices.Collect(maps.Values(codesByText)), maps.Values(codesByStatus)) {
		if !strings.Contains(string(page), "`"+string(code)+"`") {
			t.Errorf("docs/reference/lock-api.md does not list %s", code)
		}
	}
}
