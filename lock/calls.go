package lock

import (
	"crypto/sha256"
	"encoding/base64"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// A queue entry lists its holds (queue.Call), one for each request, and each hold lists the attempts of
// its request in order of arrival.
//
// Invariant: an attempt that has returned a grant stays listed until its hold is released. A cancellation
// removes a hold only if no attempt is left, so it never ends a granted lock.

const (
	// maxAttempts bounds the attempts that a hold lists. Beyond it the two oldest are replaced by
	// mergedAttempts, which neither of them can cancel.
	maxAttempts    = 8
	mergedAttempts = "*"
	// maxReleased is the number of released holds that an entry remembers, to recognize retries.
	maxReleased = 16
)

// callIndex returns the index of a request's hold, or -1.
func callIndex(calls []queue.Call, request string) int {
	return slices.IndexFunc(calls, func(c queue.Call) bool { return c.ID == request })
}

// active returns a copy of calls without parked holds, which have no attempt. A parked hold only keeps
// the entry's position until the client's next request.
func active(calls []queue.Call) []queue.Call {
	return slices.DeleteFunc(slices.Clone(calls), func(c queue.Call) bool { return c.Attempt == "" })
}

// parked reports whether an entry has holds, and all of them are parked.
func parked(calls []queue.Call) bool { return len(calls) > 0 && len(active(calls)) == 0 }

// withAttempt returns a copy of calls in which attempt is the newest attempt of a request.
func withAttempt(calls []queue.Call, request, attempt string) []queue.Call {
	calls = active(calls)
	i := callIndex(calls, request)
	if i < 0 {
		return append(calls, queue.Call{ID: request, Attempt: attempt})
	}
	attempts := slices.DeleteFunc(strings.Fields(calls[i].Attempt), func(a string) bool { return a == attempt })
	if len(attempts) >= maxAttempts {
		attempts = slices.Replace(attempts, 0, 2, mergedAttempts)
	}
	calls[i].Attempt = strings.Join(append(attempts, attempt), " ")
	return calls
}

// isNewest reports whether attempt is the newest attempt of a request.
func isNewest(calls []queue.Call, request, attempt string) bool {
	i := callIndex(calls, request)
	return i >= 0 && strings.HasSuffix(calls[i].Attempt, attempt)
}

// departure says how an attempt leaves its hold.
type departure int

const (
	// alone removes only the attempt itself.
	alone departure = iota
	// withOlder also removes the request's older attempts, whose nodes may have crashed. It is allowed
	// only if the attempt has seen, after it was listed, that the entry did not hold the lock.
	withOlder
	// parking removes the attempt but keeps the hold, so that a retry keeps its position.
	parking
)

// withoutAttempt returns a copy of calls after an attempt has left, or false if it is not listed.
func withoutAttempt(calls []queue.Call, request, attempt string, how departure) ([]queue.Call, bool) {
	i := callIndex(calls, request)
	if i < 0 {
		return nil, false
	}
	attempts := strings.Fields(calls[i].Attempt)
	at := slices.Index(attempts, attempt)
	if at < 0 {
		return nil, false
	}
	from := at
	if how == withOlder {
		from = 0
	}
	calls = slices.Clone(calls)
	calls[i].Attempt = strings.Join(slices.Delete(attempts, from, at+1), " ")
	if how == parking {
		return calls, true
	}
	return active(calls), true
}

// digest shortens a request ID for Entry.Released.
func digest(request string) string {
	sum := sha256.Sum256([]byte(request))
	return base64.RawURLEncoding.EncodeToString(sum[:6])
}

// wasReleased reports whether an entry remembers the release of a request's hold.
func wasReleased(e *Entry, request string) bool { return slices.Contains(e.Released, digest(request)) }

// written reports whether the lock API wrote a key's value.
func written(kv *mvccpb.KeyValue) bool { return len(queue.EntryOf(kv).Calls) > 0 }
