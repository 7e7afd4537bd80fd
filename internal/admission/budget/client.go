package budget

import "context"

// Client is the unit of fairness. Users take turns, and so do the connections of one user, because many programs
// may share a user. The zero Client is the server itself.
type Client struct {
	// User is empty if the caller is not authenticated.
	User string
	// Conn is the remote address of the connection.
	Conn string
}

// Account returns the user without the connection, or else the connection.
func (c Client) Account() Client {
	if c.User != "" {
		c.Conn = ""
	}
	return c
}

// String names the client for an operator.
func (c Client) String() string {
	switch {
	case c == Client{}:
		return "server"
	case c.User != "" && c.Conn != "":
		return c.User + "@" + c.Conn
	}
	return c.User + c.Conn
}

// caller is a context with a client and an urgency, in one allocation.
type caller struct {
	context.Context //nolint:containedctx // a derived context

	client Client
	urgent bool
}

type callerKey struct{}

// Value implements context.Context.
func (c *caller) Value(key any) any {
	if key == (callerKey{}) {
		return c
	}
	return c.Context.Value(key)
}

func callerOf(ctx context.Context) (client Client, urgent bool) {
	if c, ok := ctx.Value(callerKey{}).(*caller); ok {
		return c.client, c.urgent
	}
	return Client{}, false
}

// WithClient returns a context whose work is charged to client.
func WithClient(ctx context.Context, client Client) context.Context {
	return &caller{Context: ctx, client: client, urgent: Urgent(ctx)}
}

// ClientOf returns the client of ctx, or the zero Client.
func ClientOf(ctx context.Context) Client {
	client, _ := callerOf(ctx)
	return client
}

// WithUrgent marks a renewal, release, cancellation or revocation. Such work never waits for ordinary work.
func WithUrgent(ctx context.Context) context.Context {
	return &caller{Context: ctx, client: ClientOf(ctx), urgent: true}
}

// Urgent reports whether WithUrgent marked ctx.
func Urgent(ctx context.Context) bool {
	_, urgent := callerOf(ctx)
	return urgent
}
