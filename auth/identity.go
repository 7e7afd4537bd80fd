package auth

import "context"

// Identity is the sender of a request. The zero value is an unauthenticated sender.
type Identity struct {
	// User is the name that a token or a certificate gives.
	User string
	// Revision is the auth revision at which the user was authenticated.
	Revision uint64
	// Known is set for a sender with a token or a certificate.
	Known bool
	// Signed is set if Revision is part of the token, so that verifying the token again yields the
	// same revision.
	Signed bool
	// server is set for the server itself.
	server bool
}

// Server is the identity of the server itself, which may do everything.
var Server = Identity{server: true}

type identityKey struct{}

// With returns a context that carries id as the sender of its requests.
func With(ctx context.Context, id Identity) context.Context {
	return context.WithValue(ctx, identityKey{}, id)
}

// From returns the identity that ctx carries, or the zero value if With was not called.
func From(ctx context.Context) Identity {
	id, _ := ctx.Value(identityKey{}).(Identity)
	return id
}
