package ports

import (
	"crypto/x509"
	"encoding/pem"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testcert"
)

func TestExpiryCoversChainsAndAuthorities(t *testing.T) {
	f := testcert.NewFiles(t)
	root := func(days int) *x509.Certificate { return f.CA.ExpiringIn(days, f.CA).Cert }
	other := func(days int) *x509.Certificate { return f.Other.ExpiringIn(days, f.Other).Cert }
	bundle := func(certs ...*x509.Certificate) (text []byte) {
		for _, c := range certs {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
		}
		return text
	}
	for name, c := range map[string]struct {
		trusted            []byte
		intermediate, want int
	}{
		"the leaf":                {bundle(root(900)), 800, 365},
		"the intermediate":        {bundle(root(900)), 3, 3},
		"the CA":                  {bundle(root(2)), 800, 2},
		"a CA of clients":         {bundle(root(900), other(2)), 800, 2},
		"a renewed CA":            {bundle(root(2), root(900)), 800, 365},
		"a leftover":              {bundle(other(-2), root(900)), 800, 365},
		"the issuer has expired":  {bundle(root(-2), other(900)), 800, -2},
		"the only CA has expired": {bundle(other(-2)), 800, -2},
	} {
		issuer := testcert.NewAuthority(t, "intermediate").ExpiringIn(c.intermediate, f.CA)
		leaf := issuer.Issue("node", 365*24*time.Hour)
		testcert.WritePair(t, f.Path("node"), leaf)
		f.Settings.CertFile, f.Settings.KeyFile = f.Path("node.pem"), f.Path("node.key")
		testcert.Write(t, f.Settings.CertFile, bundle(leaf.Leaf, issuer.Cert))
		testcert.Write(t, f.Settings.TrustedCAFile, c.trusted)
		left := time.Until(peerTLSOf(t, f.Settings).Expires())
		if days := int(left.Round(24*time.Hour).Hours() / 24); days != c.want {
			t.Errorf("%s: %d days are left, want %d", name, days, c.want)
		}
	}
}
