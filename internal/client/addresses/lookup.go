package addresses

import (
	"context"
	"net"
	"strings"
)

// Name returns the host name of one of clientv3's endpoints, or "" for an IP address or a Unix socket.
func Name(endpoint string) string {
	if strings.HasPrefix(endpoint, "unix:") || strings.HasPrefix(endpoint, "unixs:") {
		return ""
	}
	if _, rest, ok := strings.Cut(endpoint, "://"); ok {
		endpoint = rest
	}
	host, _, err := net.SplitHostPort(strings.TrimSuffix(endpoint, "/"))
	if err != nil || net.ParseIP(host) != nil {
		return ""
	}
	return host
}

// Of returns the IP addresses of an endpoint's name. If the endpoint has no name, its only address is "".
func Of(ctx context.Context, endpoint string) ([]string, error) {
	if name := Name(endpoint); name != "" {
		return net.DefaultResolver.LookupHost(ctx, name)
	}
	return []string{""}, nil
}

// Label names an address of Of in a message.
func Label(endpoint, address string) string {
	if address == "" {
		return endpoint
	}
	return endpoint + " at " + address
}
