package main

import (
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"os"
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
	config := &tls.Config{InsecureSkipVerify: t.insecure}
	if t.ca != "" {
		text, err := os.ReadFile(t.ca)
		if err != nil {
			return nil, fmt.Errorf("read -cacert: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("read -cacert: %s has no PEM certificate", t.ca)
		}
	}
	if t.cert != "" || t.key != "" {
		pair, err := tls.LoadX509KeyPair(t.cert, t.key)
		if err != nil {
			return nil, fmt.Errorf("read -cert and -key: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}
