package config

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
)

func TestOversizedSettingsAreRefusedCheaply(t *testing.T) {
	long := strings.Repeat("x", 500_000)
	var keys strings.Builder
	for i := range 20_000 {
		fmt.Fprintf(&keys, "k%d: 1\n", i)
	}
	for name, c := range map[string]struct{ file, want string }{
		"size":            {"# " + long + long + long, "the limit is 1 MiB"},
		"aliases":         {"a: &a " + long + "\nb: [" + strings.Repeat("*a,", 1000) + "]", "aliases expand"},
		"repeated alias":  {"a: &a " + long + "\n" + strings.Repeat("cert-file: *a\n", 1000), "aliases expand"},
		"later document":  {"name: a\n---\na: &a " + long + "\n? [" + strings.Repeat("*a,", 1000) + "]\n: 1", "aliases expand"},
		"keys":            {keys.String(), "more than 1024 keys"},
		"long key":        {"? " + long + "\n: 1", "longer than 1024 bytes"},
		"invalid number":  {"max-txn-ops: " + long, "invalid value"},
		"invalid URL":     {"listen-client-urls: " + long, "invalid value"},
		"unknown anchor":  {"name: *" + long, "unknown anchor"},
		"invalid setting": {"initial-cluster-state: " + long, "initial-cluster-state"},
	} {
		path := filepath.Join(t.TempDir(), "config.yaml")
		if err := os.WriteFile(path, []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
		var err error
		used := fuzztest.Allocated(func() { _, err = Parse([]string{"--config-file", path}, nil) })
		if text := fmt.Sprint(err); !strings.Contains(text, c.want) || len(text) > 1024 || used > 64<<20 {
			t.Errorf("%s: %d bytes of allocations, and an error of %d bytes: %.300s", name, used, len(text), text)
		}
	}
}

func TestLogShortensAttributesAfterRedaction(t *testing.T) {
	var out strings.Builder
	log, outputs, err := parse(t, nil).OpenLog(&out, &out)
	if err != nil {
		t.Fatal(err)
	}
	defer outputs.Close()
	long := strings.Repeat("x", 1<<20)
	log.Info("message", slog.String("text", "http://user:secret"+long+"@host/"+long), slog.Any("error", fmt.Errorf("quote %s", long)))
	if out.Len() > 10_000 || strings.Contains(out.String(), "secret") {
		t.Errorf("logged %d bytes: %.200s", out.Len(), out.String())
	}
}
