// Package testcert creates certificate authorities, certificates and their files for tests.
package testcert

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/node/config"
)

// Authority signs certificates.
type Authority struct {
	t    *testing.T
	Key  *ecdsa.PrivateKey
	Cert *x509.Certificate
	next int64
}

// NewAuthority returns a self-signed authority that is valid for a day.
func NewAuthority(t *testing.T, name string) *Authority {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, SubjectKeyId: []byte(name),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	check(t, err)
	cert, err := x509.ParseCertificate(der)
	check(t, err)
	return &Authority{t, key, cert, 2}
}

// Issue signs a certificate that is valid for the time, counted from an hour ago.
func (a *Authority) Issue(name string, valid time.Duration) tls.Certificate {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(a.t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(a.next), Subject: pkix.Name{CommonName: name}, DNSNames: []string{name + ".example"},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:   time.Now().Add(-time.Hour), NotAfter: time.Now().Add(valid - time.Hour),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	a.next++
	der, err := x509.CreateCertificate(rand.Reader, template, a.Cert, key.Public(), a.Key)
	check(a.t, err)
	leaf, err := x509.ParseCertificate(der)
	check(a.t, err)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

// Reissue signs a changed copy of a new certificate.
func (a *Authority) Reissue(change func(*x509.Certificate)) tls.Certificate {
	c := a.Issue("node", 2*time.Hour)
	change(c.Leaf)
	der, err := x509.CreateCertificate(rand.Reader, c.Leaf, a.Cert, c.Leaf.PublicKey, a.Key)
	check(a.t, err)
	c.Certificate = [][]byte{der}
	return c
}

// ExpiringIn returns the authority with a certificate that parent has signed, and that is valid for some days.
func (a *Authority) ExpiringIn(days int, parent *Authority) *Authority {
	template := *a.Cert
	template.NotAfter = time.Now().Add(time.Duration(days) * 24 * time.Hour)
	der, err := x509.CreateCertificate(rand.Reader, &template, parent.Cert, a.Key.Public(), parent.Key)
	check(a.t, err)
	cert, err := x509.ParseCertificate(der)
	check(a.t, err)
	return &Authority{a.t, a.Key, cert, a.next}
}

// Revoke writes the list of these certificates to a file.
func (a *Authority) Revoke(file string, certs ...tls.Certificate) {
	a.t.Helper()
	list := &x509.RevocationList{Number: big.NewInt(a.next), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour)}
	for _, c := range certs {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: c.Leaf.SerialNumber, RevocationTime: time.Now()})
	}
	der, err := x509.CreateRevocationList(rand.Reader, list, a.Cert, a.Key)
	check(a.t, err)
	Write(a.t, file, der)
}

// Pool returns a pool that trusts only the authority.
func (a *Authority) Pool() *x509.CertPool {
	p := x509.NewCertPool()
	p.AddCert(a.Cert)
	return p
}

// WritePEM writes one PEM block.
func WritePEM(t *testing.T, file, kind string, der []byte) {
	t.Helper()
	Write(t, file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// written counts the writes of all files.
var written atomic.Int64

// Write writes a file with a modification time that no earlier call has used.
func Write(t *testing.T, file string, content []byte) {
	t.Helper()
	check(t, os.WriteFile(file, content, 0o600))
	at := time.Now().Add(time.Duration(written.Add(1)) * time.Second)
	check(t, os.Chtimes(file, at, at))
}

// WritePair writes a certificate and its key to <name>.pem and <name>.key.
func WritePair(t *testing.T, name string, c tls.Certificate) {
	t.Helper()
	key, ok := c.PrivateKey.(*ecdsa.PrivateKey)
	if !ok {
		t.Fatal("not an ECDSA key")
	}
	der, err := x509.MarshalECPrivateKey(key)
	check(t, err)
	WritePEM(t, name+".key", "EC PRIVATE KEY", der)
	WritePEM(t, name+".pem", "CERTIFICATE", c.Certificate[0])
}

// Files are the authorities and certificates of a test.
type Files struct {
	dir       string
	CA, Other *Authority
	Server    tls.Certificate
	Settings  config.TLS
}

// NewFiles writes ca.pem, server.pem and server.key to a temporary directory. Settings names them.
func NewFiles(t *testing.T) *Files {
	t.Helper()
	f := &Files{dir: t.TempDir(), CA: NewAuthority(t, "ca"), Other: NewAuthority(t, "other")}
	f.Server = f.CA.Issue("server", 2*time.Hour)
	WritePair(t, f.Path("server"), f.Server)
	WritePEM(t, f.Path("ca.pem"), "CERTIFICATE", f.CA.Cert.Raw)
	f.Settings = config.TLS{CertFile: f.Path("server.pem"), KeyFile: f.Path("server.key"), TrustedCAFile: f.Path("ca.pem")}
	return f
}

// Path returns the path of a file in the directory.
func (f *Files) Path(name string) string { return filepath.Join(f.dir, name) }

// Client returns a client that trusts the authority and presents the certificates.
func (f *Files) Client(certs ...tls.Certificate) *tls.Config {
	return &tls.Config{RootCAs: f.CA.Pool(), ServerName: "server.example", Certificates: certs}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
