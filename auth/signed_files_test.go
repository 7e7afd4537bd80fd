package auth

import (
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/testtext"
)

func keyFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestKeyFilesAsPeopleSaveThem(t *testing.T) {
	// openssl ecparam -genkey writes the name of the curve before the key.
	both := "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n"
	for _, path := range signedKeys(t)["ES256"] {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		both += string(content)
	}
	for form, content := range testtext.Variants(both) {
		path := keyFile(t, content)
		if _, _, err := newSigned(map[string]string{optionMethod: "ES256", optionPrivate: path, optionPublic: path}); err != nil {
			t.Errorf("%s: %v", form, err)
		}
	}
}

func TestUnusableKeyFilesNameTheCause(t *testing.T) {
	encrypted := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Headers: map[string]string{"Proc-Type": "4,ENCRYPTED"}})
	for _, c := range []struct{ method, content, want string }{
		{"RS256", string(encrypted), "is encrypted"},
		{"RS256", "", "no private key"},
		{"HS256", "\n", "is empty"},
		{"HS256", "\xff\xfe\r\x00\n\x00", "is empty"},
	} {
		_, _, err := newSigned(map[string]string{optionMethod: c.method, optionPrivate: keyFile(t, c.content)})
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s with %q: %v, want %q", c.method, c.content, err, c.want)
		}
	}
}

// Other nodes, and other issuers of tokens, use the file's exact bytes.
func TestSharedKeyIsNotText(t *testing.T) {
	const key = "\xff\xfekey\r\n"
	tokens, _, err := newSigned(map[string]string{optionMethod: "HS256", optionPrivate: keyFile(t, key)})
	if s, ok := tokens.(*signed); !ok || fmt.Sprintf("%s", s.sign) != key {
		t.Errorf("%q, %v", tokens, err)
	}
}
