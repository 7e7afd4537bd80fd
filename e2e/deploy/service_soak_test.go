//go:build integration && deploy && soak

package deploy

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
)

// serviceProxy stands in for kube-proxy. It forwards each connection to a ready pod that a Service selects.
type serviceProxy struct {
	net.Listener

	kubelet *kubelet
	name    string
	backend atomic.Value // an address, or "" if no pod is ready
}

func newServiceProxy(k *kubelet, name string) *serviceProxy {
	k.t.Helper()
	listener, err := new(net.ListenConfig).Listen(k.t.Context(), "tcp", "127.0.0.1:0")
	must(k.t, err)
	k.t.Cleanup(func() { listener.Close() })
	s := &serviceProxy{Listener: listener, kubelet: k, name: name}
	s.update()
	go func() {
		for conn, err := s.Accept(); err == nil; conn, err = s.Accept() {
			go s.forward(conn)
		}
	}()
	return s
}

// update reads the Service and chooses a pod for new connections.
func (s *serviceProxy) update() {
	var service struct {
		Spec struct {
			Selector map[string]string
			Ports    []struct{ TargetPort string }
		}
	}
	k, backend := s.kubelet, ""
	must(k.t, k.plane.call(http.MethodGet, namespacePath+"services/"+s.name, nil, &service))
	for _, p := range k.pods {
		selected := p.status.ready
		for key, value := range service.Spec.Selector {
			selected = selected && p.Metadata.Labels[key] == value
		}
		for _, port := range p.Spec.Containers[0].Ports {
			if selected && port.Name == service.Spec.Ports[0].TargetPort {
				backend = k.addr(k.host(p.Metadata.Name), fmt.Sprint(port.ContainerPort))
			}
		}
	}
	s.backend.Store(backend)
}

func (s *serviceProxy) forward(client net.Conn) {
	defer client.Close()
	backend, _ := s.backend.Load().(string)
	if backend == "" {
		return
	}
	server, err := new(net.Dialer).DialContext(s.kubelet.t.Context(), "tcp", backend)
	if err != nil {
		return
	}
	go func() {
		defer server.Close()
		io.Copy(server, client)
	}()
	io.Copy(client, server)
}
