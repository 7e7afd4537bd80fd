//go:build clients

package fencing

import (
	"database/sql"
	"net"
	"syscall"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// A JVM is paused beyond its TTL between checking its grant and writing. PostgreSQL rejects the write, and
// the client reports the loss. Without the token, the same write overwrites the next holder's.
func TestPausedJVM(t *testing.T) {
	t.Parallel()
	java, err := harness.Java("io.latchkey.FencingWorker", "/usr/share/java/postgresql.jar")
	if err != nil {
		t.Fatal(err)
	}
	addr := harness.FreeAddr(t) // the JDBC driver cannot use a Unix socket
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	db, err := sql.Open("pgx", postgresOn(t, host, port))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	store := harness.NewProcess(t)
	for _, tc := range []struct{ mode, outcome, owner string }{
		{"fenced", "a refused", "b"},
		{"unfenced", "a wrote a", "a"},
	} {
		t.Run(tc.mode, func(t *testing.T) {
			makeAccount(t, db)
			start := func(name string) *holder {
				url := "jdbc:postgresql://" + addr + "/postgres?user=postgres"
				return startHolder(t, java[0], append(java[1:], store.Addr, url, t.Name(), tc.mode, name)...)
			}
			expect := func(h *holder, want string) {
				t.Helper()
				if got := h.line(); got != want {
					t.Fatalf("a JVM printed %q, want %q", got, want)
				}
			}
			a := start("a")
			tokenA := a.token()
			a.signal(syscall.SIGSTOP)
			b := start("b")
			if tokenB := b.token(); tokenB <= tokenA {
				t.Errorf("token %d follows token %d", tokenB, tokenA)
			}
			b.write("b")
			expect(b, "b wrote b")
			expect(b, "b released")
			a.write("a")
			a.signal(syscall.SIGCONT)
			expect(a, tc.outcome)
			expect(a, "a lost")
			var owner string
			if err := db.QueryRowContext(t.Context(), `SELECT owner FROM account WHERE id = 7`).Scan(&owner); err != nil || owner != tc.owner {
				t.Errorf("the row has %q (%v), want %q", owner, err, tc.owner)
			}
		})
	}
}
