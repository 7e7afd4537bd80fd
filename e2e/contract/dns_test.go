//go:build integration && clients

package contract

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/net/dns/dnsmessage"
)

// nameServer is the only DNS server of a scenario's workers. It has one name.
type nameServer struct {
	name      string
	addresses []netip.Addr
	// silent drops all queries, and failing responds with an error.
	silent, failing atomic.Bool
}

// start listens on a loopback address, and gives later workers a resolv.conf that names it.
func (s *nameServer) start(e *env, host string) {
	conn, err := net.ListenPacket("udp", net.JoinHostPort(host, "53"))
	check(e.T, err)
	e.Cleanup(func() { _ = conn.Close() })
	go func() {
		for packet := make([]byte, 1500); ; {
			n, from, err := conn.ReadFrom(packet)
			if err != nil {
				return
			}
			if response := s.respond(packet[:n]); response != nil {
				_, _ = conn.WriteTo(response, from)
			}
		}
	}()
	e.replaceFile("/etc/resolv.conf", fmt.Sprintf("nameserver %s\noptions timeout:30 attempts:1\n", host))
}

func (s *nameServer) respond(query []byte) []byte {
	var m dnsmessage.Message
	if s.silent.Load() || m.Unpack(query) != nil || len(m.Questions) != 1 {
		return nil
	}
	m.Response, m.RecursionAvailable, m.Additionals = true, true, nil
	switch q := m.Questions[0]; {
	case s.failing.Load():
		m.RCode = dnsmessage.RCodeServerFailure
	case q.Name.String() != s.name+".":
		m.RCode = dnsmessage.RCodeNameError
	case q.Type == dnsmessage.TypeA:
		for _, addr := range s.addresses {
			header := dnsmessage.ResourceHeader{Name: q.Name, Type: q.Type, Class: q.Class}
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: addr.As4()}})
		}
	}
	response, _ := m.Pack()
	return response
}

// replaceFile runs later workers in a mount namespace in which a file has other content.
func (e *env) replaceFile(path, content string) {
	file := filepath.Join(e.TempDir(), filepath.Base(path))
	check(e.T, os.WriteFile(file, []byte(content), 0o600))
	const mount = `mount --bind "$0" "$1" && shift && exec "$@"`
	e.command = append([]string{"unshare", "--mount", "sh", "-c", mount, file, path}, e.command...)
}
