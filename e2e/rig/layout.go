// Package rig runs server processes for tests and benchmarks. It picks their ports, builds their flags, starts them,
// waits until they serve, and ends them. It links none of the server's packages.
//
// Package faults adds fault injection, and package harness a single server for a test. The command latchkey-rig
// serves the suites in other languages.
package rig

import (
	"crypto/tls"
	"fmt"
	"net"
	"path/filepath"
	"strings"

	"github.com/latchkey-db/latchkey/internal/test/freeport"
)

// Options describe a cluster.
type Options struct {
	// Binary is the path of a server that takes etcd's flags.
	Binary string
	// Nodes is the number of initial members, and Later the number of further nodes that may join.
	Nodes, Later int
	// Dir receives the nodes' directories and logs.
	Dir string
	// Args are flags for every node. They must name the certificates for the TLS options below.
	Args []string
	// PeerTLS makes the nodes reach each other over TLS.
	PeerTLS bool
	// ClientTLS gives every node a second client address on loopback, which serves TLS.
	ClientTLS bool
	// TLS, if not nil, makes each node's client address serve only TLS. The rig's own requests use it.
	TLS *tls.Config
	// Hosts, if not empty, has an IP address for each node, where it uses etcd's default ports.
	// Otherwise the nodes use free ports on loopback.
	Hosts []string
}

// Layout returns the initial members of a cluster, followed by the later nodes. It starts nothing.
func Layout(o Options) ([]*Node, error) {
	nodes := make([]*Node, o.Nodes+o.Later)
	for i := range nodes {
		n, err := o.node(i)
		if err != nil {
			return nil, err
		}
		nodes[i] = n
	}
	var members []string
	for _, n := range nodes[:o.Nodes] {
		members = append(members, n.Name+"="+n.peer)
	}
	for _, n := range nodes[:o.Nodes] {
		n.ClusterFlags = []string{"--initial-cluster", strings.Join(members, ",")}
	}
	return nodes, nil
}

func (o Options) node(i int) (*Node, error) {
	client, peer, err := o.addrs(i)
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("n%d", i+1)
	n := &Node{
		Name:    name,
		Binary:  o.Binary,
		Dir:     filepath.Join(o.Dir, name),
		Client:  client,
		peer:    url(peer, o.PeerTLS),
		tls:     o.TLS,
		logFile: filepath.Join(o.Dir, name+".log"),
	}
	n.AddFlags(o.Args...)
	if o.ClientTLS {
		addrs, err := freeport.Addrs(1)
		if err != nil {
			return nil, err
		}
		n.ClientTLS = addrs[0]
	}
	return n, nil
}

// addrs returns the addresses of node i, as host:port.
func (o Options) addrs(i int) (client, peer string, err error) {
	if len(o.Hosts) > 0 {
		return net.JoinHostPort(o.Hosts[i], "2379"), net.JoinHostPort(o.Hosts[i], "2380"), nil
	}
	addrs, err := freeport.Addrs(2)
	if err != nil {
		return "", "", err
	}
	return addrs[0], addrs[1], nil
}

func url(addr string, secure bool) string {
	if secure {
		return "https://" + addr
	}
	return "http://" + addr
}
