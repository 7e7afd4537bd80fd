// Command fencing updates a PostgreSQL row under a lock, and checks the fencing token in the same transaction.
//
// Start a node, create the tables of docs/develop/fencing.md, set DSN to the database's URL, and run:
//
//	go run ./examples/fencing
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"

	_ "github.com/jackc/pgx/v5/stdlib" // the PostgreSQL driver

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/fence/fencesql"
)

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "fencing:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	db, err := sql.Open("pgx", os.Getenv("DSN"))
	if err != nil {
		return fmt.Errorf("open database: %w", err)
	}
	defer func() { _ = db.Close() }() // every transaction has ended
	locks, err := client.Dial(client.Config{Endpoints: []string{"127.0.0.1:2379"}})
	if err != nil {
		return fmt.Errorf("create client: %w", err)
	}
	defer func() { _ = locks.Close(ctx) }() // after an error, the leases expire

	err = locks.Do(ctx, "accounts/7", func(ctx context.Context, token fence.Token) error {
		fmt.Println("writing with token", token)
		return fencesql.Write(ctx, db, "accounts/7", token, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, `UPDATE account SET owner = $1 WHERE id = 7`, "alice")
			return err
		})
	})
	if errors.Is(err, fence.ErrStale) {
		return fmt.Errorf("a later holder has written, so this write was rolled back: %w", err)
	}
	return err
}
