package peer

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"syscall"
)

const (
	schemeRemedy = "use the same scheme in this node's --listen-peer-urls and in its registered peer URL (--initial-cluster, etcdctl member list)"
	// tlsRecord starts every TLS connection: a handshake record of major version 3.
	tlsRecord = "\x16\x03"
)

// advice returns the likely remedy for a failed outgoing connection, or "".
func advice(err error) string {
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return "pass the CA of the peer's certificate in --peer-trusted-ca-file"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "issue the peer a valid certificate for this URL"
	case errors.Is(err, errNoTLS), errors.As(err, new(tls.RecordHeaderError)), errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		return "if this lasts, check that the URL's scheme matches the peer's --listen-peer-urls"
	}
	return ""
}

// advisedError is a failure to connect, with its likely remedy.
type advisedError struct {
	err    error
	advice string
}

// Error returns the failure and the remedy.
func (e *advisedError) Error() string { return fmt.Sprintf("%v; %s", e.err, e.advice) }

// Unwrap returns the failure.
func (e *advisedError) Unwrap() error { return e.err }

func withAdvice(err error) error {
	if text := advice(err); text != "" {
		return &advisedError{err, text}
	}
	return err
}

// logFailedTLS logs why the TLS handshake of an incoming connection failed.
func (m *Mesh) logFailedTLS(conn net.Conn, err error) {
	m.rejections.Do(func() {
		log := m.cfg.Log.With(slog.Any("address", conn.RemoteAddr()), slog.String("error", err.Error()))
		switch text := err.Error(); {
		case errors.As(err, new(tls.RecordHeaderError)):
			log.Warn("a peer connected with http://, but this node listens on https://", slog.String("remedy", schemeRemedy))
		case strings.HasPrefix(text, "remote error") && strings.Contains(text, "certificate"): // crypto/tls does not export received alerts
			log.Warn("a peer rejected this node's certificate; check the certificate and the peer's --peer-trusted-ca-file")
		default:
			log.Warn("rejected a peer's TLS connection; check its certificate")
		}
	})
}

// logUnexpectedTLS logs an incoming connection whose first bytes are TLS instead of the preface.
func (m *Mesh) logUnexpectedTLS(conn net.Conn, first []byte) {
	if strings.HasPrefix(string(first), tlsRecord) {
		m.rejections.Do(func() {
			m.cfg.Log.Warn("a peer connected with https://, but this node listens on http://",
				slog.Any("address", conn.RemoteAddr()), slog.String("remedy", schemeRemedy))
		})
	}
}
