package main

import (
	"crypto/tls"
	"flag"
	"fmt"

	"github.com/latchkey-db/latchkey/internal/base/pemfile"
)

// tlsFlags configure TLS for gRPC connections. Any of them turns it on.
type tlsFlags struct {
	insecure      bool
	ca, cert, key string
}

func (t *tlsFlags) register(f *flag.FlagSet) {
	f.BoolVar(&t.insecure, "insecure-tls", false, "use TLS for gRPC connections, without verifying the servers' certificates")
	f.StringVar(&t.ca, "cacert", "", "use TLS for gRPC connections, and verify the servers with this CA `file`")
	f.StringVar(&t.cert, "cert", "", "client certificate `file` for gRPC connections")
	f.StringVar(&t.key, "key", "", "key `file` of -cert")
}

// load returns nil if TLS is off.
func (t *tlsFlags) load() (*tls.Config, error) {
	if *t == (tlsFlags{}) {
		return nil, nil
	}
	config, err := pemfile.ClientConfig(t.ca, t.cert, t.key)
	if err != nil {
		return nil, fmt.Errorf("read -cacert, -cert and -key: %w", err)
	}
	config.InsecureSkipVerify = t.insecure
	return config, nil
}
