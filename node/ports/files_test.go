package ports

import (
	"encoding/pem"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testcert"
	"github.com/latchkey-db/latchkey/internal/test/testtext"
	"github.com/latchkey-db/latchkey/node/config"
)

func pemOf(a *testcert.Authority) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.Cert.Raw}))
}

func readString(t *testing.T, file string) string {
	t.Helper()
	content, err := os.ReadFile(file)
	check(t, err)
	return string(content)
}

func TestFilesAsEditorsSaveThem(t *testing.T) {
	f := testcert.NewFiles(t)
	ann, bob := f.CA.Issue("ann", 2*time.Hour), f.CA.Issue("bob", 2*time.Hour)
	f.Settings.CRLFile = f.Path("crl")
	f.CA.Revoke(f.Settings.CRLFile, bob)
	texts := map[string]string{
		f.Settings.CertFile: readString(t, f.Settings.CertFile), f.Settings.KeyFile: readString(t, f.Settings.KeyFile),
		f.Settings.TrustedCAFile: pemOf(f.CA) + pemOf(f.Other),
		f.Settings.CRLFile:       string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: []byte(readString(t, f.Settings.CRLFile))})),
	}
	for form := range testtext.Variants("") {
		t.Run(form, func(t *testing.T) {
			for file, text := range texts {
				testcert.Write(t, file, []byte(testtext.Variants(text)[form]))
			}
			g := greet(t, f.Settings)
			g.want("ann", f.Client(ann), "")
			g.want("bob", f.Client(bob), "bad certificate")
		})
	}
}

func TestConcatenatedAuthorities(t *testing.T) {
	f := testcert.NewFiles(t)
	first, second := pemOf(f.CA), pemOf(f.Other)
	for name, bundle := range map[string]string{
		"byte order marks":  "\ufeff" + first + "\ufeff" + second,
		"no final newlines": strings.TrimSpace(first) + strings.TrimSpace(second),
		"comments":          "# ours\n" + first + "\n# theirs\n" + second + "# the end",
	} {
		testcert.Write(t, f.Settings.TrustedCAFile, []byte(bundle))
		g := greet(t, f.Settings)
		g.want(name, f.Client(f.CA.Issue("ann", 2*time.Hour)), "")
		g.want(name, f.Client(f.Other.Issue("bob", 2*time.Hour)), "")
	}
	testcert.Write(t, f.Settings.TrustedCAFile, []byte(first+"#"+second))
	greet(t, f.Settings).want("commented out", f.Client(f.Other.Issue("bob", 2*time.Hour)), "certificate")
}

func TestUnusableFilesNameTheCause(t *testing.T) {
	f := testcert.NewFiles(t)
	for _, c := range []struct{ file, content, want string }{
		{f.Settings.TrustedCAFile, pemOf(f.Other) + pemOf(f.CA)[:100], "PEM block 2 is incomplete"},
		{f.Settings.TrustedCAFile, string(f.CA.Cert.Raw), "in PEM format"},
		{f.Settings.CertFile, readString(t, f.Settings.CertFile) + pemOf(f.CA)[:100], "PEM block 2 is incomplete"},
		{f.Settings.KeyFile, string(pem.EncodeToMemory(&pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte("x")})), "encrypted"},
		{f.Settings.TrustedCAFile, pemOf(f.Other) + "\xff\xfe" + strings.Join(strings.Split(pemOf(f.CA), ""), "\x00") + "\x00", "as UTF-8"},
		{f.Settings.KeyFile, pemOf(f.CA), "no private key"},
	} {
		good := readString(t, c.file)
		testcert.Write(t, c.file, []byte(c.content))
		_, err := LoadClientTLS(&config.Config{ClientTLS: f.Settings}, slog.New(slog.DiscardHandler))
		if err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), c.file) {
			t.Errorf("%v, want %q and the file's name", err, c.want)
		}
		testcert.Write(t, c.file, []byte(good))
	}
}
