package k8slock

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
)

// defaultTimeout bounds a call until the lock knows the lease duration. Afterwards a call gets a third of that.
const defaultTimeout = 5 * time.Second

var (
	resource = schema.GroupResource{Resource: "latchkey"}

	errChanged = errors.New("the record has changed")
	errDeposed = errors.New("the leader's record was replaced or deleted")
)

// stored is the value of the election's key.
type stored struct {
	resourcelock.LeaderElectionRecord

	// Writer identifies the Lock, and Write one of its writes.
	Writer string `json:"writer"`
	Write  string `json:"write"`
}

// Lock is a resourcelock.Interface for one LeaderElector at a time. Any goroutine may call Token.
type Lock struct {
	client                *client.Client
	key, identity, writer string

	// Only the elector uses these fields. mod is the key's mod revision as last seen, or 0 if it was absent, and owned
	// is set if that record names this lock as the leader. leading is set while the elector runs the leader's callback.
	mod            int64
	owned, leading bool
	timeout        time.Duration
	// failing is set from a failed call until the next successful write.
	failing bool
	// rival is the last record that was seen, if it is another leader's.
	rival *stored

	mu sync.Mutex
	// token is the revision of the term's first acknowledged write, or 0. No rival takes over before validUntil.
	token      fence.Token
	validUntil time.Time
}

var _ resourcelock.Interface = (*Lock)(nil)

// New returns the lock of a candidate, whose user needs read and write permission for key. The identity must not be
// empty. Candidates with the same identity exclude each other too.
func New(c *client.Client, key, identity string) *Lock {
	return &Lock{client: c, key: key, identity: identity, writer: rand.Text(), timeout: defaultTimeout}
}

// Token returns the fencing token while the candidate leads, and 0 otherwise. It is constant during a term, and grows
// from term to term. It becomes 0 before a rival can take over, even if client-go has not stopped the leader yet.
func (l *Lock) Token() fence.Token {
	l.mu.Lock()
	defer l.mu.Unlock()
	// Only the wall clock counts a system suspend.
	if now := time.Now(); now.After(l.validUntil) || now.Round(0).After(l.validUntil) {
		return 0
	}
	return l.token
}

func (l *Lock) endTerm() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.token = 0
}

// extendTerm records a successful write of the leader.
func (l *Lock) extendTerm(until time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.validUntil = until; l.token == 0 {
		l.token = fence.Token(l.mod)
	}
}

// callTimeout ends a leader's calls with its lease. With ReleaseOnCancel, client-go stops the leader's callback only
// after it has tried to release.
func (l *Lock) callTimeout() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.leading {
		return min(l.timeout, time.Until(l.validUntil))
	}
	return l.timeout
}

// commit bounds a transaction, because client-go has no timeout per call.
func (l *Lock) commit(ctx context.Context, build func(clientv3.Txn) clientv3.Txn) (*clientv3.TxnResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, l.callTimeout())
	defer cancel()
	resp, err := l.client.IdempotentTxn(ctx, build)
	if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		l.failing = true
	}
	return resp, err
}

// owns reports whether a record names this lock as the leader.
func (l *Lock) owns(s *stored) bool {
	return s.Writer == l.writer && s.HolderIdentity == l.identity
}

// see records the state of the key.
func (l *Lock) see(mod int64, s *stored) {
	if l.mod, l.owned = mod, l.owns(s); !l.owned {
		l.endTerm()
	}
	if l.rival = nil; !l.owned && s.HolderIdentity != "" {
		l.rival = s
	}
}

// Get returns the record, and bytes that change with each write.
func (l *Lock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	resp, err := l.commit(ctx, func(txn clientv3.Txn) clientv3.Txn { return txn.Then(clientv3.OpGet(l.key)) })
	if err != nil {
		return nil, nil, fmt.Errorf("k8slock: read %q: %w", l.key, err)
	}
	var s stored
	kvs := resp.Responses[0].GetResponseRange().GetKvs()
	if len(kvs) == 0 && l.rival != nil {
		// The rival may not know of the deletion. client-go takes this for a last renewal, and waits for its expiry.
		l.mod = 0
		return &l.rival.LeaderElectionRecord, []byte(l.rival.Write), nil
	}
	if len(kvs) == 0 {
		l.see(0, &s)
		return nil, nil, apierrors.NewNotFound(resource, l.key)
	}
	if json.Unmarshal(kvs[0].Value, &s) != nil || s.Writer == "" {
		return nil, nil, fmt.Errorf("k8slock: key %q holds other data; choose another key", l.key)
	}
	if l.see(kvs[0].ModRevision, &s); !l.owned && s.HolderIdentity == l.identity {
		s.HolderIdentity += " (another process)"
	}
	return &s.LeaderElectionRecord, kvs[0].Value, nil
}

// Create writes the record if there is none.
func (l *Lock) Create(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	err := l.write(ctx, record, 0)
	if errors.Is(err, errChanged) {
		return apierrors.NewAlreadyExists(resource, l.key)
	}
	return err
}

// Update replaces the record that the lock has last read or written.
func (l *Lock) Update(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	err := l.write(ctx, record, l.mod)
	if errors.Is(err, errChanged) {
		return apierrors.NewConflict(resource, l.key, err)
	}
	return err
}

func (l *Lock) write(ctx context.Context, record resourcelock.LeaderElectionRecord, mod int64) error {
	lease := time.Duration(record.LeaseDurationSeconds) * time.Second
	switch releases := record.HolderIdentity == ""; {
	case l.identity == "":
		return fmt.Errorf("%w: identity must not be empty", client.ErrOption)
	case releases && !l.owned:
		return nil // client-go may believe that it still leads, and would release its successor
	case releases && l.failing:
		l.endTerm()
		return nil // client-go may have given up renewing, and then has not told the leader's work to stop yet
	case releases:
		l.endTerm()
	case l.leading && !l.owned:
		return errDeposed // the callback would go on with the token of an earlier term
	case lease <= 0:
		return fmt.Errorf("%w: LeaseDuration must be at least a second", client.ErrOption)
	default:
		l.timeout = lease / 3
	}
	s := &stored{record, l.writer, rand.Text()}
	value, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("k8slock: encode record: %w", err)
	}
	sent := time.Now()
	resp, err := l.commit(ctx, func(txn clientv3.Txn) clientv3.Txn {
		return txn.If(clientv3.Compare(clientv3.ModRevision(l.key), "=", mod)).
			Then(clientv3.OpPut(l.key, string(value))).Else(clientv3.OpGet(l.key))
	})
	if err != nil {
		return fmt.Errorf("k8slock: write %q: %w", l.key, err)
	}
	written := resp.Header.Revision
	if !resp.Succeeded {
		kvs := resp.Responses[0].GetResponseRange().GetKvs()
		var found stored
		switch {
		case len(kvs) > 0 && bytes.Equal(kvs[0].Value, value):
			written = kvs[0].ModRevision // by another attempt
		case len(kvs) > 0 && record.HolderIdentity == "" && json.Unmarshal(kvs[0].Value, &found) == nil && l.owns(&found):
			return l.write(ctx, record, kvs[0].ModRevision) // a canceled renewal has applied
		default:
			l.failing = true
			return errChanged
		}
	}
	l.failing = false
	if l.see(written, s); l.owned {
		l.extendTerm(sent.Add(lease - lease/20))
	}
	return nil
}

// RecordEvent takes client-go's notice that a term has begun or ended.
func (l *Lock) RecordEvent(event string) {
	switch event {
	case "became leader":
		l.leading = true
	case "stopped leading":
		l.leading = false
		l.endTerm()
	}
}

// Identity returns the candidate's identity.
func (l *Lock) Identity() string { return l.identity }

// Describe names the lock in client-go's log.
func (l *Lock) Describe() string { return "latchkey key " + strconv.Quote(l.key) }
