//go:build integration && clients

package contract

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testcert"
)

// nameScenarios check promise 12: host names, their addresses, and their certificates.
func nameScenarios() []scenario {
	return []scenario{
		{"name_underscore", underscoreInHostName},
		{"name_first_node_frozen", firstAddressFreezes},
		{"name_lookups_stall", func(e *env) { dnsOutage(e, func(s *nameServer) *atomic.Bool { return &s.silent }) }},
		{"name_lookups_fail", func(e *env) { dnsOutage(e, func(s *nameServer) *atomic.Bool { return &s.failing }) }},
		{"burst_lookups_stall", callsDuringDNSOutage},
		{"tls_every_address", func(e *env) { tlsAtLastAddress(e, clusterName) }},
		{"tls_absolute_name", func(e *env) { tlsAtLastAddress(e, clusterName+".") }},
		{"tls_other_name", func(e *env) { tlsIsRefused(e, "other", true) }},
		{"tls_other_authority", func(e *env) { tlsIsRefused(e, "nodes", false) }},
	}
}

// clusterName is the name in a certificate that testcert has issued for "nodes".
const clusterName, clusterPort = "nodes.example", "2379"

// connectByName creates one endpoint, whose name has an address and a link for each target. The links terminate TLS with
// the certificates, if there are any.
func (e *env) connectByName(targets []string, certificates ...tls.Certificate) *nameServer {
	hosts, dns := harness.FreeHosts(e.T), &nameServer{name: clusterName}
	for i, target := range targets {
		host := fmt.Sprint(hosts, i+1)
		l, err := net.Listen("tcp", net.JoinHostPort(host, clusterPort))
		check(e.T, err)
		if len(certificates) > 0 {
			l = tls.NewListener(l, &tls.Config{Certificates: certificates, NextProtos: []string{"h2", "http/1.1"}})
		}
		e.links, dns.addresses = append(e.links, harness.NewLinkOn(e.T, l, target)), append(dns.addresses, netip.MustParseAddr(host))
	}
	dns.start(e, hosts+"53")
	e.endpoints = []string{net.JoinHostPort(clusterName, clusterPort)}
	return dns
}

func (c cluster) addresses() (all []string) {
	for _, node := range c.nodes {
		all = append(all, node.Client)
	}
	return all
}

// underscoreInHostName gives the worker its own hosts file. Nothing listens at the name's first address.
func underscoreInHostName(e *env) {
	const name = "stack_latchkey.test"
	e.connect(1)
	_, port, err := net.SplitHostPort(e.endpoints[0])
	check(e.T, err)
	e.endpoints = []string{net.JoinHostPort(name, port)}
	e.replaceFile("/etc/hosts", "::1 "+name+"\n127.0.0.1 "+name+"\n")
	w, token := e.holder(longTTL)
	e.wantQueue(token)
	w.release()
	e.awaitQueue(harness.Promptly)
}

// firstAddressFreezes starts the workers while only the first address works. It still accepts connections afterwards.
func firstAddressFreezes(e *env) {
	e.connectByName(e.addresses())
	e.setCut(true)
	e.links[0].SetCut(false)
	c := e.contend(shortTTL)
	e.setCut(false)
	e.links[0].SetBlackhole(true)
	c.survive(shortTTL + expiryLag)
}

func dnsOutage(e *env, fault func(*nameServer) *atomic.Bool) {
	dns := e.connectByName(e.addresses())
	c := e.contend(shortTTL)
	fault(dns).Store(true)
	c.survive(shortTTL + expiryLag)
}

// callsDuringDNSOutage has a holder's process start other calls, which need further connections.
func callsDuringDNSOutage(e *env) {
	dns := e.connectByName(e.addresses())
	w := e.spawn("burst", "burst", shortTTL, "locks=20", fmt.Sprint("burst_ttl_ms=", longTTL.Milliseconds()))
	w.send("start")
	hold := w.token("acquired")
	dns.silent.Store(true)
	began := time.Now()
	w.send("burst")
	w.expect("granted")
	w.quiet(time.Until(began.Add(shortTTL + expiryLag)))
	e.wantQueue(hold)
}

// trust returns a worker's option for a CA.
func (e *env) trust(ca *testcert.Authority) string {
	file := filepath.Join(e.TempDir(), "ca.pem")
	testcert.WritePEM(e.T, file, "CERTIFICATE", ca.Cert.Raw)
	return "ca=" + file
}

// tlsAtLastAddress has a certificate that names none of the addresses.
func tlsAtLastAddress(e *env, name string) {
	ca := testcert.NewAuthority(e.T, "ca")
	e.connectByName(e.addresses(), ca.Issue("nodes", 2*time.Hour))
	e.endpoints = []string{net.JoinHostPort(name, clusterPort)}
	e.links[0].SetCut(true)
	e.links[1].SetCut(true)
	w, token := e.holder(longTTL, e.trust(ca))
	e.wantQueue(token)
	w.release()
	e.awaitQueue(harness.Promptly)
}

// tlsIsRefused accepts both an error and further retries.
func tlsIsRefused(e *env, subject string, trusted bool) {
	ca := testcert.NewAuthority(e.T, "ca")
	var requests atomic.Int64
	e.connectByName([]string{e.countRequests(&requests)}, ca.Issue(subject, 2*time.Hour))
	if !trusted {
		ca = testcert.NewAuthority(e.T, "ca")
	}
	w := e.spawn("lock", "holder", longTTL, e.trust(ca))
	w.send("start")
	e.await("a connection", patience, func() bool { return e.links[0].Accepted() > 0 })
	time.Sleep(3 * time.Second)
	if n := requests.Load(); n > 0 {
		e.Errorf("the worker sent %d requests to a server with a wrong certificate", n)
	}
}
