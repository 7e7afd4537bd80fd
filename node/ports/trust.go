package ports

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/internal/base/pemfile"
)

// authorities is one version of a CA file.
type authorities struct {
	certs []*x509.Certificate
	// pool is nil without a file, which stands for the system's CAs.
	pool *x509.CertPool
}

// readAuthorities reads a CA file, unless the name is empty.
func readAuthorities(name string) (*authorities, error) {
	if name == "" {
		return &authorities{}, nil
	}
	certs, err := pemfile.Authorities(name)
	if err != nil {
		return nil, err
	}
	return &authorities{certs: certs, pool: pemfile.Pool(certs)}, nil
}

// check returns an error if the CAs no longer vouch for an open connection. presented is the other side's chain, and
// verified has the chains that its handshake built.
func (a *authorities) check(presented []*x509.Certificate, verified [][]*x509.Certificate) error {
	if a.pool == nil || len(verified) == 0 {
		return nil // the connection does not rest on the file
	}
	// A CA that is still trusted, or was renewed, keeps its connections even if their certificates have expired since.
	for _, link := range slices.Concat(verified...) {
		if slices.ContainsFunc(a.certs, func(ca *x509.Certificate) bool { return sameSubjectAndKey(ca, link) }) {
			return nil
		}
	}
	// A new CA may have cross-signed the chain.
	_, err := presented[0].Verify(x509.VerifyOptions{
		Roots: a.pool, Intermediates: pemfile.Pool(presented[1:]), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	return err
}

func sameSubjectAndKey(a, b *x509.Certificate) bool {
	return bytes.Equal(a.RawSubject, b.RawSubject) && bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo)
}

// revocations is one version of a revocation list. As in etcd, it matches serial numbers regardless of their issuer.
type revocations struct{ serials map[string]bool }

// readRevocations reads a list in DER, or any number of lists in PEM, unless the name is empty.
func readRevocations(name string) (*revocations, error) {
	r := &revocations{serials: make(map[string]bool)}
	if name == "" {
		return r, nil
	}
	if err := r.addFile(name); err != nil {
		return nil, fmt.Errorf("read revoked certificates in %s: %w", name, err)
	}
	return r, nil
}

func (r *revocations) addFile(name string) error {
	der, err := bounded.ReadFile(name, bounded.Revocations)
	if err != nil {
		return err
	}
	notDER := r.add(der)
	if notDER == nil {
		return nil
	}
	blocks, err := pemfile.Blocks(name, bounded.Revocations)
	if err != nil {
		return err
	}
	if len(blocks) == 0 {
		return fmt.Errorf("it has no usable list in DER or PEM format: %w", notDER)
	}
	for i, block := range blocks {
		if err := r.add(block.Bytes); err != nil {
			return fmt.Errorf("parse PEM block %d: %w", i+1, err)
		}
	}
	return nil
}

func (r *revocations) add(der []byte) error {
	list, err := x509.ParseRevocationList(der)
	if err != nil && strings.Contains(err.Error(), "crl version") {
		return fmt.Errorf("%w; the list must have version 2, which openssl ca writes if its configuration sets crlnumber", err)
	} else if err != nil {
		return err
	}
	for i := range list.RevokedCertificateEntries {
		r.serials[string(list.RevokedCertificateEntries[i].SerialNumber.Bytes())] = true
	}
	return nil
}

// check returns an error if a certificate of the chain is revoked.
func (r *revocations) check(chain []*x509.Certificate) error {
	for _, c := range chain {
		if r.serials[string(c.SerialNumber.Bytes())] {
			return fmt.Errorf("certificate serial %x revoked", c.SerialNumber)
		}
	}
	return nil
}
