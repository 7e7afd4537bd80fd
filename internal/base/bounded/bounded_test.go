package bounded

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
)

func TestFilesAboveTheLimitAreRefusedUnread(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if _, err := ReadFile(path, Settings); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	if err := os.WriteFile(path, make([]byte, Settings), 0o600); err != nil {
		t.Fatal(err)
	}
	if content, err := ReadFile(path, Settings); len(content) != Settings || err != nil {
		t.Errorf("at the limit: %d bytes, %v", len(content), err)
	}
	if err := os.Truncate(path, Settings+1); err != nil {
		t.Fatal(err)
	}
	var err error
	used := fuzztest.Allocated(func() { _, err = ReadFile(path, Settings) })
	if !errors.Is(err, ErrTooLarge) || used > Settings/2 {
		t.Errorf("above the limit: %v after %d bytes of allocations", err, used)
	}
}

func TestExcerpt(t *testing.T) {
	if whole := strings.Repeat("x", excerptBytes); Excerpt(whole) != whole {
		t.Errorf("shortened %d bytes", len(whole))
	}
	for _, pad := range []string{"", "x", "xx"} {
		got := Excerpt("start" + pad + strings.Repeat("€", 1000) + pad + "end")
		if len(got) > excerptBytes+30 || !utf8.ValidString(got) || !strings.HasPrefix(got, "start") || !strings.HasSuffix(got, "end") {
			t.Errorf("got %q", got)
		}
	}
}

func TestReadTextDecodesOnlyByTheByteOrderMark(t *testing.T) {
	path := filepath.Join(t.TempDir(), "text")
	for content, want := range map[string]string{
		"": "", "a": "a", "\xef\xbb\xbf": "", "\xef\xbb\xbfa\r\n": "a\r\n", "\xff\xfe\xe9\x00": "é", "\xfe\xff\x00\xe9": "é",
		"\xe9\xff": "\xe9\xff", // a token need not be valid UTF-8
	} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadText(path, Settings); got != want || err != nil {
			t.Errorf("%q: %q, %v", content, got, err)
		}
	}
}
