package client

import "context"

// held is a context that ends with a session's life at the latest. Like a lifetime, it reads the clock itself.
type held struct {
	context.Context //nolint:containedctx // it is one
	cancel          context.CancelCauseFunc
	life            *lifetime
}

// child returns a context that also ends with h.
func (h held) child() held {
	ctx, cancel := context.WithCancelCause(h.Context)
	return held{ctx, cancel, h.life}
}

// Err returns nil while the lock is certainly held, as far as the client was told.
func (h held) Err() error {
	_ = h.life.Err() // ends this one too if it is time
	return h.Context.Err()
}

// Done is closed when the lock may be another's.
func (h held) Done() <-chan struct{} {
	_ = h.Err()
	return h.Context.Done()
}

// tenure is the time for which a grant or a group holds its locks.
type tenure struct {
	held

	// notice is the program's context. It ends with the tenure, or earlier if the client is closed.
	notice held
}

// newTenure returns a tenure that ends with the session's life, or before it.
func (s *Session) newTenure() *tenure {
	ctx, cancel := context.WithCancelCause(s.life.Context)
	notice := s.notice.child()
	return &tenure{held{ctx, func(cause error) { notice.cancel(cause); cancel(cause) }, s.life}, notice}
}

// endedTenure returns a tenure that has ended with cause, even if the session has since ended for another reason.
func (s *Session) endedTenure(cause error) *tenure {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(cause)
	ended := held{ctx, cancel, s.life}
	return &tenure{ended, ended}
}
