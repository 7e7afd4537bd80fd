// Package backup writes and validates the backup format, which docs/design/storage.md
// specifies.
package backup
