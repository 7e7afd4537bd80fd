//go:build clients

package fencing

import (
	"database/sql"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/fence/fencesql"
)

// call sends a command to a transactions program of testdata, and translates its response into Go's errors.
func (h *holder) call(command string) error {
	h.write(command)
	response := h.line()
	stale := new(fence.StaleError)
	if _, err := fmt.Sscanf(response, "stale %d %d", &stale.Token, &stale.Newest); err == nil {
		return stale
	}
	switch {
	case response == "ok":
		return nil
	case strings.HasPrefix(response, "invalid"):
		return fmt.Errorf("%w: %s", fence.ErrInvalid, response)
	default:
		return fmt.Errorf("%s: the program printed %q", command, response)
	}
}

// begin is a library with one transaction at a time.
func (h *holder) begin(*testing.T, string) transaction {
	return transaction{
		check: func(resource string, token fence.Token) error {
			return h.call(fmt.Sprintf("check %d %s", token, resource))
		},
		exec:     func(statement string) error { return h.call("exec " + statement) },
		commit:   func() error { return h.call("commit") },
		rollback: func() { _ = h.call("rollback") },
	}
}

// alternating returns a library that uses two others in turn.
func alternating(first, second library) library {
	return func(t *testing.T, dsn string) transaction {
		t.Helper()
		x := first(t, dsn)
		first, second = second, first
		return x
	}
}

// postgresForAllLanguages starts PostgreSQL on a TCP port, which JDBC needs, and connects to it.
func postgresForAllLanguages(t *testing.T) (db *sql.DB, dsn, jdbcURL string) {
	t.Helper()
	addr := harness.FreeAddr(t)
	host, port, err := net.SplitHostPort(addr)
	harness.Must(t, addr, err)
	dsn = postgresOn(t, host, port)
	db, err = sql.Open("pgx", dsn)
	harness.Must(t, dsn, err)
	t.Cleanup(func() { _ = db.Close() })
	return db, dsn, "jdbc:postgresql://" + addr + "/postgres?user=postgres"
}

func TestLanguagesFenceEachOther(t *testing.T) {
	t.Parallel()
	db, dsn, jdbcURL := postgresForAllLanguages(t)
	java, err := harness.Java("testdata/Transactions.java", "/usr/share/java/postgresql.jar")
	harness.Must(t, "java", err)
	python := func(driver string) *holder {
		return startHolder(t, "env", "PYTHONPATH=../../clients/python/src", "/usr/bin/python3", "-B", "testdata/transactions.py", driver, dsn)
	}
	typeScript, err := harness.TypeScript()
	harness.Must(t, "typescript", err)
	programs := map[string]*holder{
		"pg":       startHolder(t, "node", filepath.Join(typeScript, "test/programs/transactions.mjs"), strings.TrimPrefix(jdbcURL, "jdbc:")),
		"psycopg2": python("psycopg2"),
		"psycopg":  python("psycopg"),
		"jdbc":     startHolder(t, java[0], append(java[1:], jdbcURL)...),
	}
	libraries := map[string]library{"go": throughSQL}
	for name, program := range programs {
		libraries[name] = program.begin
	}
	check := func(x *transaction, token fence.Token) error { return x.check("Zoë's 100%s account?", token) }
	makeAccount(t, db)

	// Each library is the first of one pair, where it also creates the table, and the second of another.
	for _, pair := range [][2]string{{"go", "psycopg2"}, {"psycopg2", "psycopg"}, {"psycopg", "jdbc"}, {"jdbc", "pg"}, {"pg", "go"}} {
		t.Log(pair)
		_, err := db.ExecContext(t.Context(), `DROP TABLE IF EXISTS latchkey_fence`)
		harness.Must(t, "drop", err)
		if program := programs[pair[0]]; program != nil {
			err = errors.Join(program.call("migrate"), program.call("commit"))
		} else {
			_, err = db.ExecContext(t.Context(), fencesql.Migration())
		}
		harness.Must(t, "migrate", err)
		begin := alternating(libraries[pair[0]], libraries[pair[1]])
		testOrder(t, dsn, db, begin, check)
		testSideBySide(t, dsn, begin, check)

		// A float64 cannot tell these tokens apart.
		newer, older := begin(t, dsn), begin(t, dsn)
		harness.Must(t, "a large token", errors.Join(check(&newer, 1<<62+1), newer.commit()))
		if err := check(&older, 1<<62); !errors.Is(err, fence.ErrStale) {
			t.Errorf("a large stale token: got %v", err)
		}
		older.rollback()
	}
	for name, program := range programs {
		harness.Must(t, name, program.call("autocommit"))
		if err := program.call("check 1 other"); err == nil || !strings.Contains(err.Error(), "transaction") {
			t.Errorf("%s without a transaction: got %v", name, err)
		}
	}
}
