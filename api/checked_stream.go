package api

import (
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/keyspace"
)

// checkedStream sends a message only while its caller has a permission. It suits a stream that is never idle.
type checkedStream struct {
	grpc.ServerStream

	access *keyspace.AccessCheck
}

// whileAllowed returns a stream that checks a permission before each message. The handler must authorize the call
// with the stream's context before it sends, and call done when it ends.
func whileAllowed(g *keyspace.Gate, stream grpc.ServerStream, allows func(*auth.State, auth.Identity) error) (_ grpc.ServerStream, done func()) {
	access := g.NewAccessCheck(allows)
	kept := &openStream{ServerStream: stream, ctx: keyspace.KeepLogin(stream.Context())}
	return &checkedStream{ServerStream: kept, access: access}, access.Close
}

// SendMsg sends a message if the caller still has the permission. Its error is a status, so that the keyspace does not
// take it for a stale auth state and restart a read that is partly sent.
func (s *checkedStream) SendMsg(m any) error {
	if err := s.access.Check(s.Context()); err != nil {
		return apierr.Status(err)
	}
	return s.ServerStream.SendMsg(m)
}
