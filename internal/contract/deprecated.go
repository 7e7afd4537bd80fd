package contract

// The adapters of released interfaces share this file. Only files named deprecated.go may use it.

// Optional returns v if it implements the optional interface T, and otherwise fallback.
func Optional[T any](v any, fallback T) T {
	if extended, ok := v.(T); ok {
		return extended
	}
	return fallback
}
