package ports

import (
	"context"
	"crypto/x509"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/periodic"
)

const (
	// pollInterval is the time between checks of the CA file and the revocation list for changes.
	pollInterval = time.Second
	// settleTime is how long a CA file must stay unchanged before it closes connections. A bundle whose writer pauses
	// between two certificates looks complete. A partial revocation list needs no delay, because it revokes less.
	settleTime = 5 * time.Second
)

// admission has the certificates of the other side of a connection.
type admission struct {
	presented []*x509.Certificate
	verified  [][]*x509.Certificate
	// trusted and revoked are the versions of the files that last admitted them. After the handshake, only the watcher uses these.
	trusted *authorities
	revoked *revocations
}

// recheck returns an error if a new version of a file rejects the certificates. It skips a nil version.
func (a *admission) recheck(trusted *authorities, revoked *revocations) error {
	if revoked != nil && revoked != a.revoked {
		a.revoked = revoked
		if err := revoked.check(a.presented); err != nil {
			return err
		}
	}
	if trusted != nil && trusted != a.trusted {
		a.trusted = trusted
		return trusted.check(a.presented, a.verified)
	}
	return nil
}

// connections is a set of open connections whose other side has presented a certificate. The zero value is empty.
type connections struct {
	mu  sync.Mutex
	all map[*closable]*admission
}

// add adds a connection, unless it is closed.
func (s *connections) add(c *closable, a *admission) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	c.among = s
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = make(map[*closable]*admission)
	}
	s.all[c] = a
}

func (s *connections) remove(c *closable) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.all, c)
}

func (s *connections) snapshot() map[*closable]*admission {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.all)
}

// watcher closes the connections that the current files no longer admit.
type watcher struct {
	certs *certificates
	// candidate is the version of the CA file that every poll has found since the time, or nil if the file is unusable.
	candidate *authorities
	since     time.Time
}

// watch polls the files until ctx ends.
func (c *certificates) watch(ctx context.Context) {
	if c.settings.TrustedCAFile == "" && c.settings.CRLFile == "" {
		return
	}
	w := watcher{certs: c}
	periodic.Run(ctx, pollInterval, func() { w.poll(time.Now()) })
}

// poll checks each connection once against each new version of a file. That includes a connection whose handshake
// started before the change and ended after the previous poll.
func (w *watcher) poll(now time.Time) {
	open := w.certs.open.snapshot()
	if len(open) == 0 {
		return
	}
	trusted := w.settled(now)
	revoked, _ := w.certs.revoked.usable() // it logs a failed reload
	var (
		closed  int
		example []slog.Attr
	)
	for conn, a := range open {
		err := a.recheck(trusted, revoked)
		if err == nil {
			continue
		}
		if closed == 0 {
			example = []slog.Attr{slog.String("subject", a.presented[0].Subject.String()), slog.Any("error", err)}
		}
		closed++
		_ = conn.Close() // its owner may have closed it meanwhile
	}
	if closed > 0 {
		w.certs.log.LogAttrs(context.Background(), slog.LevelWarn, "closed connections whose certificates are revoked or no longer trusted",
			append(example, slog.Int("connections", closed))...)
	}
}

// settled returns the CA file if it has been usable and unchanged for settleTime, or else nil.
func (w *watcher) settled(now time.Time) *authorities {
	trusted, err := w.certs.trusted.get()
	if err != nil {
		trusted = nil // the last good version may be an earlier part of the same write
	}
	if trusted != w.candidate {
		w.candidate, w.since = trusted, now
	}
	if now.Sub(w.since) < settleTime {
		return nil
	}
	return trusted
}
