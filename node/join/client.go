package join

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/redact"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/keyring"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/ports"
	"github.com/latchkey-db/latchkey/system"
)

// CheckJoinable checks that a node without data has a member to ask.
func CheckJoinable(c *config.Config) error {
	if len(c.InitialCluster) == 1 {
		return fmt.Errorf("cannot join: %s holds no node and --initial-cluster names no other member; "+
			"check --data-dir, or pass the settings that etcdctl member add printed", c.DataDir)
	}
	return nil
}

// Client sends join requests. A copy can have another Request.
type Client struct {
	// Request starts with the fields that the flags and the data directory ID decide.
	Request peer.Joining

	token string
	mesh  peer.Config
	// guest is nil before BecomeGuest.
	guest *peer.Guest
}

// Config configures a Client.
type Config struct {
	Flags *config.Config
	TLS   ports.PeerTLS
	// Redirect is peer.Config.Redirect.
	Redirect func(url string) string
	Log      *slog.Logger
}

// NewClient returns the client for a data directory ID.
func NewClient(cfg Config, dataDirID string) *Client {
	c := cfg.Flags
	j := peer.Joining{PeerURLs: identity.SortedURLs(c.InitialCluster[c.Name]), DataDirID: dataDirID, Version: system.Version}
	for _, m := range identity.FirstNodes(c) {
		j.Members = append(j.Members, m.PeerURLs)
	}
	mesh := peer.Config{
		TLS: cfg.TLS.Dialing, Redirect: cfg.Redirect, Log: cfg.Log,
		Timeout: member.SilentElections * c.ElectionTimeout, MaxFrame: ports.MaxPeerFrame(c),
		// Only the admission tells whether the cluster checks addresses by default.
		Addresses: func() peer.AddressCheck { return ports.AddressCheck(&c.PeerTLS, false) },
	}
	return &Client{Request: j, token: c.ClusterToken, mesh: mesh}
}

// BecomeGuest makes Join prove the node's address instead of a token. The caller must serve the peer listeners with the guest's
// mesh, and close the guest.
func (j *Client) BecomeGuest() (_ *peer.Guest, err error) {
	j.guest, err = peer.NewGuest(j.mesh, j.Request)
	return j.guest, err
}

// Status asks the node at urls for its peer.Config.Status.
func (j *Client) Status(ctx context.Context, urls []string) ([]byte, error) {
	r, err := j.statusClient().send(ctx, urls)
	return r.told, err
}

func (j *Client) statusClient() *Client {
	ask := *j
	ask.Request.Status = true
	// A release without status requests must not take this one for a join.
	ask.Request.Members, ask.Request.Name, ask.Request.Repair = nil, "", nil
	return &ask
}

// response is a member's response to a request.
type response struct {
	told   []byte
	member peer.Hello
	// used is the last credential that was tried. It is set after an error too.
	used identity.Credential
}

// send sends the request with each credential that the node has, until one fits.
func (j *Client) send(ctx context.Context, urls []string) (r response, err error) {
	for _, r.used = range identity.JoinCredentials(j.token) {
		mesh := j.mesh
		mesh.Secret = []byte(r.used.Secret)
		r.told, r.member, err = peer.Join(ctx, mesh, urls, j.Request)
		if !wrongSecret(err) {
			break
		}
	}
	return r, err
}

// checkRelease returns member.ErrOldCluster if the handshake of the member at urls shows that its cluster is outdated.
// Not every member shows that; see the failure cases in docs/design/versions.md.
func (j *Client) checkRelease(ctx context.Context, urls []string) error {
	r, err := j.statusClient().send(ctx, urls)
	if err == nil && r.member.Cluster != 0 && r.member.FoundingVersion < system.OldestVersion {
		return member.OldMemberError(redact.URLs(urls[0]))
	}
	return nil
}

// Join asks the member at urls to admit the node, and returns the node's new identity. It returns
// member.ErrOldCluster instead of asking an older cluster to change its members.
func (j *Client) Join(ctx context.Context, urls []string) (datadir.Identity, error) {
	if !j.Request.Repair.IsInquiry() {
		if err := j.checkRelease(ctx, urls); err != nil {
			return datadir.Identity{}, err
		}
	}
	var r response
	var err error
	if j.guest != nil {
		r.told, err = j.guest.Join(ctx, urls)
	} else {
		r, err = j.send(ctx, urls)
	}
	told, used := r.told, r.used
	a := admission{token: used.Token}
	if used.Migrated {
		a.PeerSecret = used.Secret
	}
	if err == nil {
		err = json.Unmarshal(told, &a)
	}
	if err == nil && a.Keyring != nil {
		var k datadir.Keyring
		k, err = keyring.Unseal(used.Secret, a.Keyring)
		a.setKeyring(k)
	}
	return a.identity(), decodeRefusal(err)
}

// decodeRefusal restores system.ErrFirstMember, which crosses the wire only as text. The text is the same in every release.
func decodeRefusal(err error) error {
	if refused, ok := errors.AsType[*peer.RefusedError](err); ok && strings.HasSuffix(refused.Text, system.ErrFirstMember.Error()) {
		return firstMemberError{err}
	}
	return err
}

// firstMemberError is a refusal that also matches system.ErrFirstMember.
type firstMemberError struct{ error }

// Unwrap returns the refusal and the sentinel.
func (e firstMemberError) Unwrap() []error { return []error{e.error, system.ErrFirstMember} }

func wrongSecret(err error) bool {
	var refused *peer.RefusedError
	return errors.As(err, &refused) && !refused.Proved
}
