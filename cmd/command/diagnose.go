package command

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// diagnosisTime bounds the diagnosis of a timeout.
const diagnosisTime = time.Second

// connectionKey is the context key of the running command's connection.
type connectionKey struct{}

// diagnose explains a command's timeout with the latest refusal and a line on each endpoint. It needs no login, so it
// works without a quorum. For a listError, it returns the items, and for a lack of space the possible causes.
func diagnose(ctx context.Context, failure error) []string {
	if list, ok := errors.AsType[*listError](failure); ok {
		return list.items
	}
	if strings.HasSuffix(failure.Error(), rpctypes.ErrNoSpace.Error()) {
		return []string{"a disk is nearly full, or the store has reached its quota; run 'latchkey check' to see which"}
	}
	c, ok := ctx.Value(connectionKey{}).(*connection)
	if !ok {
		return nil
	}
	if c.lacksPassword() && strings.Contains(failure.Error(), rpctypes.ErrUserEmpty.Error()) {
		return []string{"--user has no password, and only a terminal is prompted for one; pass --password or set ETCDCTL_PASSWORD"}
	}
	if c.user == "" && strings.Contains(failure.Error(), rpctypes.ErrUserEmpty.Error()) {
		return []string{"the cluster requires a login; pass --user or set ETCDCTL_USER"}
	}
	if !errors.Is(failure, errNoAnswer) {
		return nil
	}
	var refused []string
	if reason := c.refusals.latest.Load(); reason != nil {
		refused = []string{"a node refused an attempt: " + *reason}
	}
	ctx, cancel := context.WithTimeout(ctx, min(diagnosisTime, c.commandTimeout))
	defer cancel()
	lines := c.addresses()
	var wg sync.WaitGroup
	for i, address := range lines {
		wg.Go(func() { lines[i] = address + " " + c.explainPing(c.ping(ctx, address)) })
	}
	wg.Wait()
	return append(refused, lines...)
}

// ping sends an anonymous request that fails at once if the node is unreachable or has no leader.
func (c *connection) ping(ctx context.Context, address string) error {
	return c.anonymous(address, "").callOnce(clientv3.WithRequireLeader(ctx), pb.Maintenance_Status_FullMethodName, new(pb.StatusRequest), new(pb.StatusResponse))
}

func (c *connection) explainPing(err error) string {
	switch code, text := status.Code(err), status.Convert(err).Message(); {
	case errors.Is(err, rpctypes.ErrGRPCNoLeader) && c.user != "":
		return "is up, but has no quorum, which a password login needs; start the other members, or authenticate with --cert"
	case errors.Is(err, rpctypes.ErrGRPCNoLeader):
		return "is up, but has no quorum; latchkey check names the missing members"
	case code == codes.DeadlineExceeded:
		return "does not respond; the node may be starting, paused or behind a firewall, so check its log"
	case code != codes.Unavailable && code != codes.Unknown:
		return "is up and has a leader"
	case strings.Contains(text, "connection refused"):
		return "refuses connections; start the node, or correct the address"
	case strings.Contains(text, "unknown authority"):
		return "has a certificate from an unknown CA; pass that CA's file with --cacert"
	case strings.Contains(text, "certificate required"):
		return "requires a client certificate; pass --cert and --key"
	case strings.Contains(text, "does not look like a TLS handshake"):
		return "does not use TLS; use an http:// endpoint"
	case strings.Contains(text, "server preface"):
		return "closed the connection; if it uses TLS, use https:// and check --cacert, --cert and --key (" + text + ")"
	default:
		return "is unreachable: " + text
	}
}
