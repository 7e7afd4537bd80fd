package pemfile_test

import (
	"os"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/pemfile"
	"github.com/latchkey-db/latchkey/internal/test/testcert"
	"github.com/latchkey-db/latchkey/internal/test/testtext"
)

func TestClientFilesAsEditorsSaveThem(t *testing.T) {
	for form := range testtext.Variants("") {
		f := testcert.NewFiles(t)
		s := f.Settings
		for _, file := range []string{s.TrustedCAFile, s.CertFile, s.KeyFile} {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			testcert.Write(t, file, []byte(testtext.Variants(string(text))[form]))
		}
		if config, err := pemfile.ClientConfig(s.TrustedCAFile, s.CertFile, s.KeyFile); err != nil || !config.RootCAs.Equal(f.CA.Pool()) {
			t.Errorf("%s: %v", form, err)
		}
	}
}

func TestClientPresentsTheLastGoodCertificate(t *testing.T) {
	f := testcert.NewFiles(t)
	config, err := pemfile.ClientConfig("", f.Settings.CertFile, f.Settings.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	renewed := f.CA.Issue("server", 2*time.Hour)
	testcert.WritePair(t, f.Path("server"), renewed)
	for _, state := range []string{"renewed", "broken"} {
		if got, err := config.GetClientCertificate(nil); err != nil || !got.Leaf.Equal(renewed.Leaf) {
			t.Errorf("with %s files: %v", state, err)
		}
		testcert.Write(t, f.Settings.KeyFile, nil)
	}
}
