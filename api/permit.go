package api

import (
	"context"

	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
)

// callPermit implements contract.Permit for a call that has been authorized. The call's context must keep its login, or
// the expiry of its token would fail a check.
type callPermit struct {
	gate *gate
	// allows tests the permission that the call needs.
	allows  func(*auth.State, auth.Identity) error
	changed chan struct{}
	// passed is the auth epoch of the last successful check. Auth has never been enabled at epoch 0.
	passed uint64
}

var _ contract.Permit = (*callPermit)(nil)

// permit returns a permit, which the caller must close.
func (g *gate) permit(allows func(*auth.State, auth.Identity) error) *callPermit {
	return &callPermit{gate: g, allows: allows, changed: g.follower.subscribe()}
}

// Check returns nil if the caller may receive the data that the call has read so far.
func (p *callPermit) Check(ctx context.Context) error {
	known := p.gate.users.KnownAuthEpoch()
	if known <= p.passed {
		return nil
	}
	users, err := p.gate.follower.await(ctx, known)
	if err != nil {
		return err
	}
	users, id, err := p.gate.identifyIn(ctx, users)
	if err == nil {
		err = p.allows(users, id)
	}
	if err != nil {
		return apierr.Status(err)
	}
	p.passed = users.Epoch
	return nil
}

// CheckWaiter returns nil if the caller may stay in a lock's queue.
func (p *callPermit) CheckWaiter(ctx context.Context) error {
	kept := keptLoginOf(ctx).kept()
	if kept == nil {
		return p.Check(ctx)
	}
	users, err := p.gate.follower.await(ctx, p.gate.users.KnownAuthEpoch())
	if err != nil || !users.Enabled {
		return err
	}
	if users.Users[kept.Name] == nil {
		return apierr.Status(auth.ErrInvalidToken)
	}
	return apierr.Status(p.allows(users, identityOf(users, kept.Name)))
}

// rewind makes Check repeat the checks after an epoch, because the call has gained a part that was authorized then.
func (p *callPermit) rewind(epoch uint64) { p.passed = min(p.passed, epoch) }

// Changed is readable when an idle call must be checked.
func (p *callPermit) Changed() <-chan struct{} { return p.changed }

// Close ends the signals of Changed.
func (p *callPermit) Close() { p.gate.follower.unsubscribe(p.changed) }

// permittedStream sends a message only while its caller has a permission. It suits a stream that is never idle.
type permittedStream struct {
	grpc.ServerStream

	permit *callPermit
}

// whilePermitted returns a stream that checks a permission before each message. The handler must authorize the call
// with the stream's context before it sends, and call done when it ends.
func (g *gate) whilePermitted(stream grpc.ServerStream, allows func(*auth.State, auth.Identity) error) (_ grpc.ServerStream, done func()) {
	p := g.permit(allows)
	kept := &openStream{ServerStream: stream, ctx: keepLogin(stream.Context())}
	return &permittedStream{ServerStream: kept, permit: p}, p.Close
}

// SendMsg sends a message if the caller still has the permission.
func (s *permittedStream) SendMsg(m any) error {
	if err := s.permit.Check(s.Context()); err != nil {
		return err
	}
	return s.ServerStream.SendMsg(m)
}
