package tenant

import "context"

// batch holds the accounts that have admitted a write of one request. Enforcer.mu protects it.
type batch map[*account]bool

type batchKey struct{}

// WithBatch returns a context whose writes count toward a write rate like the puts of one transaction: only the first
// needs a token, and the others may leave a debt. The caller must bound their number.
func WithBatch(ctx context.Context) context.Context {
	return context.WithValue(ctx, batchKey{}, make(batch))
}

// batchOf returns the batch of ctx, or nil.
func batchOf(ctx context.Context) batch {
	b, _ := ctx.Value(batchKey{}).(batch)
	return b
}
