package contract

import "context"

// The adapters of released interfaces share this file. Only files named deprecated.go may use it.

// Optional returns v if it implements the optional interface T, and otherwise fallback.
func Optional[T any](v any, fallback T) T {
	if extended, ok := v.(T); ok {
		return extended
	}
	return fallback
}

type carriedKey[T any] struct{}

// Carry takes a parameter through a released signature that lacks it. A program's wrapper passes the context on to a
// released method of the router or the shard, which recovers the parameter with Carried.
func Carry[T *Scope | AuthEpoch | AdmitFunc](ctx context.Context, parameter T) context.Context {
	return context.WithValue(ctx, carriedKey[T]{}, parameter)
}

// Carried returns the parameter that Carry has added, or fallback.
func Carried[T *Scope | AuthEpoch | AdmitFunc](ctx context.Context, fallback T) T {
	return Optional(ctx.Value(carriedKey[T]{}), fallback)
}
