package ports

import (
	"crypto/x509"
	"slices"
	"time"
)

// firstExpiry returns the first expiry among the presented chains, which must not be empty, and the trusted CAs.
// Any CA may have signed a caller's certificate, so it omits only renewed CAs and the leftovers of a rotation.
func firstExpiry(presented, trusted []*x509.Certificate) time.Time {
	valid := func(c *x509.Certificate) bool { return time.Now().Before(c.NotAfter) }
	all := slices.Clone(presented)
	for _, ca := range trusted {
		signed := func(c *x509.Certificate) bool { return c.CheckSignatureFrom(ca) == nil }
		if valid(ca) || slices.ContainsFunc(presented, signed) || !slices.ContainsFunc(trusted, valid) {
			all = append(all, ca)
		}
	}
	first := presented[0].NotAfter
	for _, c := range all {
		renews := func(ca *x509.Certificate) bool {
			return ca.NotAfter.After(c.NotAfter) && sameSubjectAndKey(ca, c)
		}
		if c.NotAfter.Before(first) && !slices.ContainsFunc(trusted, renews) {
			first = c.NotAfter
		}
	}
	return first
}

// parseCertificates skips invalid blocks, because crypto/tls requires only the leaf to parse.
func parseCertificates(blocks [][]byte) (certs []*x509.Certificate) {
	for _, der := range blocks {
		if c, err := x509.ParseCertificate(der); err == nil {
			certs = append(certs, c)
		}
	}
	return certs
}
