// Package fencesql checks fencing tokens in PostgreSQL through database/sql. The check runs in the
// transaction of the write, so a stale write changes nothing.
//
// Tokens are stored per named resource in a separate table (Migration, Check) or in each row
// (AddColumn, CheckRow). The row stays locked until the transaction ends, which serializes writers. At
// REPEATABLE READ or SERIALIZABLE, a token that is raised concurrently causes a serialization failure
// (40001), and the retry is rejected as stale.
package fencesql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/fence/internal/statements"
)

// Row identifies a row of a table that has a last_fencing_token column.
type Row = statements.Row

// ErrNoRow is returned by CheckRow if the row does not exist.
var ErrNoRow = statements.ErrNoRow

// Migration returns an idempotent statement that creates the table used by Check.
func Migration() string { return statements.Migration }

// AddColumn returns an idempotent statement that adds the column used by CheckRow. The table name may
// be schema-qualified.
func AddColumn(table string) string { return statements.AddColumn(table) }

// Check records the token of a resource in the transaction. It returns a *fence.StaleError if a higher
// token is recorded, and fence.ErrInvalid if t is not positive. Roll back after any error.
func Check(ctx context.Context, tx *sql.Tx, resource string, t fence.Token) error {
	return statements.Check(ctx, transaction{tx}, resource, t)
}

// CheckRow is like Check for a token that is stored in the row itself. It returns ErrNoRow if the row
// does not exist.
func CheckRow(ctx context.Context, tx *sql.Tx, row Row, t fence.Token) error {
	return statements.CheckRow(ctx, transaction{tx}, row, t)
}

// Write runs Check and then fn in one transaction at the default isolation level. It commits only if
// both succeed.
func Write(ctx context.Context, db *sql.DB, resource string, t fence.Token, fn func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return fmt.Errorf("fence %q: begin: %w", resource, err)
	}
	defer func() { _ = tx.Rollback() }() // does nothing behind a commit
	if err := Check(ctx, tx, resource, t); err != nil {
		return err
	}
	if err := fn(tx); err != nil {
		return err
	}
	if err := tx.Commit(); err != nil {
		return fmt.Errorf("fence %q: commit: %w", resource, err)
	}
	return nil
}

// transaction is a statements.Tx.
type transaction struct{ tx *sql.Tx }

// Exec runs a statement.
func (t transaction) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	result, err := t.tx.ExecContext(ctx, query, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

// Number reads a number.
func (t transaction) Number(ctx context.Context, query string, args ...any) (n int64, found bool, err error) {
	err = t.tx.QueryRowContext(ctx, query, args...).Scan(&n)
	if errors.Is(err, sql.ErrNoRows) {
		return 0, false, nil
	}
	return n, err == nil, err
}
