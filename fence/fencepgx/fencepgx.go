// Package fencepgx checks fencing tokens in PostgreSQL through pgx. See package fencesql for the
// schema and the locking behavior.
package fencepgx

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/fence/internal/statements"
)

// Row identifies a row of a table that has a last_fencing_token column.
type Row = statements.Row

// ErrNoRow is returned by CheckRow if the row does not exist.
var ErrNoRow = statements.ErrNoRow

// Beginner begins transactions, as *pgx.Conn and *pgxpool.Pool do.
type Beginner interface {
	Begin(ctx context.Context) (pgx.Tx, error)
}

// Check records the token of a resource in the transaction. It returns a *fence.StaleError if a higher
// token is recorded, and fence.ErrInvalid if t is not positive. Roll back after any error.
func Check(ctx context.Context, tx pgx.Tx, resource string, t fence.Token) error {
	return statements.Check(ctx, transaction{tx}, resource, t)
}

// CheckRow is like Check for a token that is stored in the row itself. It returns ErrNoRow if the row
// does not exist.
func CheckRow(ctx context.Context, tx pgx.Tx, row Row, t fence.Token) error {
	return statements.CheckRow(ctx, transaction{tx}, row, t)
}

// Write runs Check and then fn in one transaction at the default isolation level. It commits only if
// both succeed.
func Write(ctx context.Context, db Beginner, resource string, t fence.Token, fn func(pgx.Tx) error) error {
	err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		if err := Check(ctx, tx, resource, t); err != nil {
			return err
		}
		return fn(tx)
	})
	if err != nil {
		return fmt.Errorf("fence %q: %w", resource, err)
	}
	return nil
}

// transaction is a statements.Tx.
type transaction struct{ tx pgx.Tx }

// Exec runs a statement.
func (t transaction) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	tag, err := t.tx.Exec(ctx, query, args...)
	return tag.RowsAffected(), err
}

// Number reads a number.
func (t transaction) Number(ctx context.Context, query string, args ...any) (n int64, found bool, err error) {
	err = t.tx.QueryRow(ctx, query, args...).Scan(&n)
	if errors.Is(err, pgx.ErrNoRows) {
		return 0, false, nil
	}
	return n, err == nil, err
}
