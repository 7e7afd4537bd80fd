package keyspace

import (
	"context"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// gatewayHeader is metadata that marks the calls of a JSON gateway. The certificate of such a call is the gateway's,
// and does not identify the caller.
const gatewayHeader = "grpcgateway-accept"

// TokenOf returns the token that a call carries.
func TokenOf(ctx context.Context) (token string, ok bool) {
	for _, field := range []string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger} {
		if values := metadata.ValueFromIncomingContext(ctx, field); len(values) > 0 {
			return strings.TrimPrefix(values[0], "Bearer "), true
		}
	}
	return "", false
}

// CertificateUser returns the common name in the verified certificate of the caller's connection, if that identifies a user.
func (g *Gate) CertificateUser(ctx context.Context) (name string, ok bool) {
	if !g.certificates || len(metadata.ValueFromIncomingContext(ctx, gatewayHeader)) > 0 {
		return "", false
	}
	p, _ := peer.FromContext(ctx)
	if p == nil {
		return "", false
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok {
		return "", false
	}
	for _, chain := range info.State.VerifiedChains {
		if len(chain) > 0 {
			return chain[0].Subject.CommonName, true
		}
	}
	return "", false
}

// CertificateUsers reports whether the common name of a client certificate identifies a user.
func (g *Gate) CertificateUsers() bool { return g.certificates }

// TokenUser returns the user of a token, for accounting. It never waits, and it authorizes nothing.
func (g *Gate) TokenUser(token string) (user string, ok bool) {
	id, ok := g.tokens.Identify(token, 0)
	return id.User, ok
}
