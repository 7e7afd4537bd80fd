package node

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"testing"
	"time"
)

// expiringIn returns the authority with a certificate that parent has signed, and that is valid for some days.
func (a *authority) expiringIn(days int, parent *authority) *authority {
	template := *a.cert
	template.NotAfter = time.Now().Add(time.Duration(days) * 24 * time.Hour)
	der, err := x509.CreateCertificate(rand.Reader, &template, parent.cert, a.key.Public(), parent.key)
	check(a.t, err)
	cert, err := x509.ParseCertificate(der)
	check(a.t, err)
	return &authority{a.t, a.key, cert, a.next}
}

func TestExpiryCoversChainsAndAuthorities(t *testing.T) {
	f := newFiles(t)
	root := func(days int) *x509.Certificate { return f.ca.expiringIn(days, f.ca).cert }
	other := func(days int) *x509.Certificate { return f.other.expiringIn(days, f.other).cert }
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
		issuer := newAuthority(t, "intermediate").expiringIn(c.intermediate, f.ca)
		leaf := issuer.issue("node", 365*24*time.Hour)
		writePair(t, f.path("node"), leaf)
		f.settings.CertFile, f.settings.KeyFile = f.path("node.pem"), f.path("node.key")
		write(t, f.settings.CertFile, bundle(leaf.Leaf, issuer.cert))
		write(t, f.settings.TrustedCAFile, c.trusted)
		n, _ := peerTLSOf(t, f.settings)
		left := time.Until(time.Unix(int64(expiries(t, n)["peer"]), 0))
		if days := int(left.Round(24*time.Hour).Hours() / 24); days != c.want {
			t.Errorf("%s: %d days are left, want %d", name, days, c.want)
		}
	}
}
