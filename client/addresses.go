package client

import (
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/client/addresses"
)

// WithAddressRotation returns the configuration for an etcd client whose endpoints are names with several addresses,
// such as a headless Kubernetes Service. Each new connection starts at the name's next address. gRPC's own dialer
// always starts at the first, so it never leaves a frozen or partitioned node that still accepts connections.
//
// TLS still verifies the name. The configuration replaces any other dialer, and ignores HTTPS_PROXY.
func WithAddressRotation(config clientv3.Config) clientv3.Config {
	config.DialOptions = append(slices.Clip(config.DialOptions), addresses.Rotate())
	return config
}
