package node

import (
	"crypto/rand"
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testcert"
	"github.com/latchkey-db/latchkey/node/config"
)

func TestValidateChecksCertificates(t *testing.T) {
	const month = 30 * 24 * time.Hour
	dir := t.TempDir() + "/"
	ca := testcert.NewAuthority(t, "ca")
	ca.Cert.NotAfter = time.Now().Add(month)
	der, err := x509.CreateCertificate(rand.Reader, ca.Cert, ca.Cert, ca.Key.Public(), ca.Key)
	check(t, err)
	testcert.WritePEM(t, dir+"ca.pem", "CERTIFICATE", der)
	testcert.WritePair(t, dir+"good", ca.Issue("n1", month))
	testcert.WritePair(t, dir+"expired", ca.Issue("n1", time.Minute))
	testcert.WritePair(t, dir+"expiring", ca.Issue("n1", 2*time.Hour))
	testcert.WritePair(t, dir+"foreign", testcert.NewAuthority(t, "other").Issue("n1", month))
	server := ca.Issue("n1", month)
	server.Leaf.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	server.Certificate[0], err = x509.CreateCertificate(rand.Reader, server.Leaf, ca.Cert, server.Leaf.PublicKey, ca.Key)
	check(t, err)
	testcert.WritePair(t, dir+"server", server)
	pair := func(prefix, name string) string {
		return " --" + prefix + "cert-file=" + dir + name + ".pem --" + prefix + "key-file=" + dir + name + ".key"
	}
	base := "--validate --data-dir=" + dir + "data --listen-client-urls=https://127.0.0.1:0 --listen-peer-urls=https://127.0.0.1:0" +
		" --advertise-client-urls=https://n1.example:1 --initial-advertise-peer-urls=https://127.0.0.1:2 --peer-trusted-ca-file=" + dir + "ca.pem" +
		pair("", "good") + pair("peer-", "good")
	for flags, want := range map[string]string{
		"":                 "",
		pair("", "server"): "",
		pair("peer-", "server") + pair("peer-client-", "good"): "",

		pair("", "expired"):                                   "warning: a certificate or CA of the client port expired",
		pair("peer-", "expiring"):                             "warning: a certificate or CA of the peer port expires",
		pair("peer-", "server"):                               "warning: server.pem lacks the extended key usage clientAuth",
		pair("peer-", "foreign"):                              "warning: peers with this node's --peer-trusted-ca-file would reject",
		" --peer-cert-allowed-cn=n2":                          "warning: peers with this node's --peer-cert-allowed-cn",
		" --advertise-client-urls=https://n2.example:1":       "warning: good.pem is not valid for the advertised URL https://n2.example:1",
		" --initial-advertise-peer-urls=https://n2.example:2": "warning: good.pem is not valid for the advertised URL https://n2.example:2",
		" --key-file=" + dir + "server.key":                   "error: read certificates",
		" --peer-trusted-ca-file=" + dir + "good.key":         "error: load peer certificates",
	} {
		c, err := config.Parse(strings.Fields(base+flags), nil)
		check(t, err)
		var got []string
		for _, f := range Validate(c) {
			if f.Severity != SeverityNote {
				got = append(got, string(f.Severity)+": "+strings.ReplaceAll(f.Err.Error(), dir, ""))
			}
		}
		if len(got) != min(len(want), 1) || want != "" && !strings.HasPrefix(got[0], want) {
			t.Errorf("%s: got %q, want %q", flags, got, want)
		}
	}
}
