package pemfile

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
)

// Authorities returns the certificates in a CA file, which must have at least one and no other blocks.
func Authorities(path string) ([]*x509.Certificate, error) {
	blocks, err := Blocks(path, bounded.Certificates)
	if err != nil {
		return nil, err
	}
	if len(blocks) == 0 {
		return nil, fault(path, "it contains no CA certificate in PEM format")
	}
	certs := make([]*x509.Certificate, len(blocks))
	for i, block := range blocks {
		if certs[i], err = x509.ParseCertificate(block.Bytes); err != nil {
			return nil, fault(path, "PEM block %d (%s) is not a valid certificate: %w", i+1, bounded.Excerpt(block.Type), err)
		}
	}
	return certs, nil
}

// Pool returns a pool of certificates.
func Pool(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certs {
		pool.AddCert(c)
	}
	return pool
}

// PrivateKey returns a file's first private key, in PEM. It skips other blocks, such as the parameters that openssl ecparam writes.
func PrivateKey(path string) ([]byte, error) {
	keys, err := blocksOf(path, "private key", "PRIVATE KEY")
	if err != nil {
		return nil, err
	}
	if key := keys[0]; strings.Contains(key.Type+key.Headers["Proc-Type"], "ENCRYPTED") {
		return nil, fault(path, "the private key is encrypted; remove its passphrase with openssl pkey")
	}
	return pem.EncodeToMemory(keys[0]), nil
}

// PublicKey returns a file's first public key or certificate, in PEM.
func PublicKey(path string) ([]byte, error) {
	keys, err := blocksOf(path, "public key or certificate", "PUBLIC KEY", "CERTIFICATE")
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(keys[0]), nil
}

// KeyPair returns a certificate chain with its private key. Both may be in the same file.
func KeyPair(certFile, keyFile string) (*tls.Certificate, error) {
	if certFile == "" || keyFile == "" {
		return nil, errors.New("a certificate and its key must be given together")
	}
	certs, err := blocksOf(certFile, "certificate", "CERTIFICATE")
	if err != nil {
		return nil, err
	}
	var chain []byte
	for _, block := range certs {
		chain = append(chain, pem.EncodeToMemory(block)...)
	}
	key, err := PrivateKey(keyFile)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return nil, fmt.Errorf("load %s with the key %s: %w", certFile, keyFile, err)
	}
	return &pair, nil
}

// blocksOf returns the blocks whose type ends in one of the suffixes. If there is none, the error names the missing content.
func blocksOf(path, content string, suffixes ...string) (found []*pem.Block, _ error) {
	blocks, err := Blocks(path, bounded.Certificates)
	if err != nil {
		return nil, err
	}
	for _, block := range blocks {
		for _, suffix := range suffixes {
			if strings.HasSuffix(block.Type, suffix) {
				found = append(found, block)
			}
		}
	}
	if len(found) == 0 {
		return nil, fault(path, "it contains no %s in PEM format", content)
	}
	return found, nil
}

// ClientConfig returns the TLS configuration of a client. Without caFile it trusts the system's CAs, and without
// the other two files it presents no certificate.
func ClientConfig(caFile, certFile, keyFile string) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if caFile != "" {
		trusted, err := Authorities(caFile)
		if err != nil {
			return nil, err
		}
		config.RootCAs = Pool(trusted)
	}
	if certFile == "" && keyFile == "" {
		return config, nil
	}
	first, err := KeyPair(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	var last atomic.Pointer[tls.Certificate]
	last.Store(first)
	// A long-running client must reconnect with a renewed certificate, or with the last good one while the files change.
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if pair, err := KeyPair(certFile, keyFile); err == nil {
			last.Store(pair)
		}
		return last.Load(), nil
	}
	return config, nil
}
