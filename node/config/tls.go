package config

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"
)

// TLS says how clients, or other nodes, are served on URLs of https and unixs.
type TLS struct {
	// CertFile and KeyFile hold the server's certificate and its key, in PEM.
	CertFile, KeyFile string
	// TrustedCAFile holds the certificate authorities for clients. If it or ClientCertAuth is set, a client must present a
	// certificate.
	TrustedCAFile  string
	ClientCertAuth bool
	// CRLFile lists certificates of clients that are revoked, in DER or PEM.
	CRLFile string
	// AllowedCNs and AllowedHostnames are the names of which a client's certificate
	// must carry one; at most one of the lists is given.
	AllowedCNs, AllowedHostnames []string
	// Auto generates a certificate in the data directory, valid for SelfSignedYears, if no files are given.
	Auto            bool
	SelfSignedYears uint
	// MinVersion and MaxVersion bound the version, MaxVersion 0 not at all.
	MinVersion, MaxVersion uint16
	// CipherSuites are those of TLS 1.2; none stands for Go's choice.
	CipherSuites []uint16
	// ShownCertFile and ShownKeyFile are the client certificate that this node presents to other nodes; the default is the
	// server's. AnyAddress admits nodes from addresses that their certificates do not name. These apply only to peer TLS.
	ShownCertFile, ShownKeyFile string
	AnyAddress                  bool
	// VerifyAddress rejects such nodes even in a cluster that an earlier release created.
	VerifyAddress bool
}

// Given reports whether there is anything to serve TLS with.
func (t *TLS) Given() bool { return t.CertFile != "" || t.KeyFile != "" || t.Auto }

// SelfSigned reports whether the node generates its own certificate.
func (t *TLS) SelfSigned() bool { return t.Auto && t.CertFile == "" }

func (c *Config) tlsOptions() []option {
	t := &c.ClientTLS
	const client = "client-transport-security."
	return []option{
		{name: "cert-file", value: text(&t.CertFile), key: client + "cert-file", help: "Server certificate for https and unixs client URLs; reloaded when the file changes"},
		{name: "key-file", value: text(&t.KeyFile), key: client + "key-file", help: "Private key for the preceding certificate"},
		{name: "trusted-ca-file", value: text(&t.TrustedCAFile), key: client + "trusted-ca-file", help: "CA certificates for verifying clients; if set, clients must present a certificate"},
		{name: "client-cert-auth", value: toggle(&t.ClientCertAuth), key: client + "client-cert-auth", help: "Require a client certificate, and use its common name as the user if the request has no auth token"},
		{name: "client-crl-file", value: text(&t.CRLFile), key: noKey, help: "Certificate revocation list for clients, in DER or PEM format; when the file changes, the node closes the connections that it revokes"},
		{name: "client-cert-allowed-hostname", value: words(&t.AllowedHostnames), key: client + "allowed-hostname", help: "Comma-separated host names; a client certificate must be valid for one of them"},
		{name: "client-cert-allowed-cn", fileOnly: true, value: words(&t.AllowedCNs), key: client + "allowed-cn", help: "Common names allowed in client certificates"},
		{name: "auto-tls", value: toggle(&t.Auto), key: client + "auto-tls", help: "Generate a self-signed server certificate if none is given"},
		{name: "self-signed-cert-validity", value: number(&t.SelfSignedYears, 1, math.MaxUint16), help: "Validity of self-signed certificates in years"},
		{name: "cipher-suites", value: cipherSuites(&t.CipherSuites), help: "Comma-separated TLS 1.2 cipher suites (default: Go's defaults)"},
		{name: "tls-min-version", value: tlsVersion(&t.MinVersion), help: "Minimum TLS version: TLS1.2 or TLS1.3"},
		{name: "tls-max-version", value: tlsVersion(&t.MaxVersion), help: "Maximum TLS version: TLS1.2 or TLS1.3 (default: the latest supported)"},
	}
}

func (c *Config) peerTLSOptions() []option {
	t := &c.PeerTLS
	const peer = "peer-transport-security."
	return []option{
		{name: "peer-cert-file", value: text(&t.CertFile), key: peer + "cert-file", help: "Certificate for incoming and outgoing peer connections on https and unixs URLs"},
		{name: "peer-key-file", value: text(&t.KeyFile), key: peer + "key-file", help: "Private key for the preceding certificate"},
		{name: "peer-client-cert-file", value: text(&t.ShownCertFile), key: peer + "client-cert-file", help: "Separate certificate for outgoing peer connections"},
		{name: "peer-client-key-file", value: text(&t.ShownKeyFile), key: peer + "client-key-file", help: "Private key for the preceding certificate"},
		{name: "peer-client-cert-auth", value: toggle(&t.ClientCertAuth), key: peer + "client-cert-auth", help: "Require peers to present a certificate"},
		{name: "peer-trusted-ca-file", value: text(&t.TrustedCAFile), key: peer + "trusted-ca-file", help: "CA certificates for verifying peers; if set, peers must present a certificate"},
		{name: "peer-auto-tls", value: toggle(&t.Auto), key: peer + "auto-tls", help: "Generate a self-signed peer certificate if none is given, and do not verify peers' certificates"},
		{name: "peer-cert-allowed-cn", value: words(&t.AllowedCNs), key: peer + "allowed-cn", help: "Comma-separated common names allowed in peer certificates"},
		{name: "peer-cert-allowed-hostname", value: words(&t.AllowedHostnames), key: peer + "allowed-hostname", help: "Comma-separated host names; a peer certificate must be valid for one of them"},
		{name: "peer-skip-client-san-verification", value: toggle(&t.AnyAddress), key: peer + "skip-client-san-verification", help: "Accept peers whose address is not among their certificate's subject alternative names"},
		{name: "peer-verify-client-san", value: toggle(&t.VerifyAddress), key: peer + "verify-client-san", help: "Reject such peers even if the cluster was created by a release without this check; other clusters reject them by default"},
		{name: "peer-crl-file", value: text(&t.CRLFile), key: noKey, help: "Certificate revocation list for peers, in DER or PEM format; when the file changes, the node closes the connections that it revokes"},
	}
}

// checkPeerTLS validates the peer TLS settings, and copies those that it shares with client TLS.
func (c *Config) checkPeerTLS() error {
	t := &c.PeerTLS
	t.MinVersion, t.MaxVersion, t.CipherSuites = c.ClientTLS.MinVersion, c.ClientTLS.MaxVersion, c.ClientTLS.CipherSuites
	t.SelfSignedYears = c.ClientTLS.SelfSignedYears
	if len(t.AllowedCNs) > 0 && len(t.AllowedHostnames) > 0 {
		return errors.New("--peer-cert-allowed-cn and --peer-cert-allowed-hostname are mutually exclusive")
	}
	if t.AnyAddress && t.VerifyAddress {
		return errors.New("--peer-skip-client-san-verification and --peer-verify-client-san are mutually exclusive")
	}
	for _, u := range c.ListenPeerURLs {
		switch {
		case !secure(u):
			if public(u) && (t.Given() || t.ClientCertAuth || t.TrustedCAFile != "") {
				c.warn("--listen-peer-urls", "%s does not use TLS, so the peer certificate settings do not protect it", u.String())
			}
		case !t.Given():
			return fmt.Errorf("--peer-cert-file and --peer-key-file, or --peer-auto-tls, are required for --listen-peer-urls %s", u.String())
		case (t.CertFile == "") != (t.KeyFile == ""):
			return errors.New("--peer-cert-file and --peer-key-file must be given together")
		case (t.ShownCertFile == "") != (t.ShownKeyFile == ""):
			return errors.New("--peer-client-cert-file and --peer-client-key-file must be given together")
		}
	}
	return nil
}

// checkTLS validates the TLS settings in combination. made holds the names under which options were set.
func (c *Config) checkTLS(made map[string]string) error {
	t := &c.ClientTLS
	switch {
	case len(t.AllowedCNs) > 0 && len(t.AllowedHostnames) > 0:
		return errors.New("--client-cert-allowed-cn and --client-cert-allowed-hostname are mutually exclusive")
	case t.MaxVersion != 0 && t.MinVersion > t.MaxVersion:
		return fmt.Errorf("--tls-min-version (%s) is greater than --tls-max-version (%s)",
			versionText(t.MinVersion), versionText(t.MaxVersion))
	case t.MinVersion == tls.VersionTLS13 && len(t.CipherSuites) > 0:
		return errors.New("--cipher-suites cannot be set if --tls-min-version is TLS1.3")
	}
	var plain []string
	for _, l := range c.clientListens() {
		for _, u := range l.urls {
			switch {
			case !secure(u):
				if l.flag != "--listen-metrics-urls" { // there by design
					plain = append(plain, u.String())
				}
			case !t.Given():
				return fmt.Errorf("--cert-file and --key-file, or --auto-tls, are required for %s %s", l.flag, u.String())
			case (t.CertFile == "") != (t.KeyFile == ""):
				return errors.New("--cert-file and --key-file must be given together")
			}
		}
	}
	if setting := cmp.Or(made["cert-file"], made["key-file"]); setting != "" && len(plain) > 0 {
		c.warn(setting, plainText, plain[0])
	}
	if t.ClientCertAuth && len(plain) > 0 {
		c.warn(made["client-cert-auth"], plainText, plain[0])
	}
	if t.Auto && t.CertFile != "" {
		c.warn(made["auto-tls"], "has no effect when %s is set", made["cert-file"])
	}
	return nil
}

// plainText is the warning for a TLS setting when a URL has no TLS.
const plainText = "does not apply to %s, which is served without TLS"

func (c *Config) warn(setting, format string, args ...any) {
	c.Warnings = append(c.Warnings, Warning{Setting: setting, Text: fmt.Sprintf(format, args...)})
}

// tlsVersion takes the versions that etcd knows; the empty text is 0.
func tlsVersion(p *uint16) value {
	parse := func(s string) (uint16, error) {
		v, err := tlsutil.GetTLSVersion(s)
		if err != nil {
			return 0, errors.New(`must be "TLS1.2" or "TLS1.3"`)
		}
		return v, nil
	}
	return &scalar[uint16]{p: p, parse: parse, format: versionText, k: kindText}
}

func versionText(v uint16) string {
	switch v {
	case tls.VersionTLS12:
		return "TLS1.2"
	case tls.VersionTLS13:
		return "TLS1.3"
	}
	return ""
}

// cipherSuites takes Go's names of cipher suites.
func cipherSuites(p *[]uint16) value {
	parse := func(s string) ([]uint16, error) {
		if s == "" {
			return nil, nil
		}
		return tlsutil.GetCipherSuites(splitTrimmed(s, ","))
	}
	format := func(ids []uint16) string {
		names := make([]string, len(ids))
		for i, id := range ids {
			names[i] = tls.CipherSuiteName(id)
		}
		return strings.Join(names, ",")
	}
	return &scalar[[]uint16]{p: p, parse: parse, format: format, k: kindList}
}
