package client

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/latchkey-db/latchkey/client/internal/login"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/callstream"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
	"github.com/latchkey-db/latchkey/internal/format/clusterid"
	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
)

const (
	// probeTimeout bounds each request of a probe.
	probeTimeout = 5 * time.Second
	// The pause after a failed probe doubles from minProbePause to maxProbePause.
	minProbePause = 250 * time.Millisecond
	maxProbePause = 5 * time.Minute
)

// members keeps direct connections to the members that hints have named. A member is used only after it
// has passed a probe. Probes run in the background, so no request waits for one.
type members struct {
	etcd  *clientv3.Client
	conns *connections
	// left reports that a member is no longer used. It does not block.
	left func(endpoint string)
	// open ends when the Client or etcd is closed.
	open       context.Context //nolint:containedctx // the lifetime of the probes
	markClosed context.CancelFunc

	mu sync.Mutex
	// byID is nil after close. Protected by mu, with the mutable fields of its members.
	byID map[uint64]*member
}

type member struct {
	id uint64
	// link is nil until a probe has succeeded. It stays open while the member is suspected, because closing
	// it would remove its waiters from their queues.
	link *link
	// trusted is set by a successful probe and cleared by suspect.
	trusted, probing bool
	backoff          timing.Backoff
	nextProbe        time.Time
}

// link is a connection to one member.
type link struct {
	endpoint string
	conn     *grpc.ClientConn
	watcher  clientv3.Watcher
	streams  *callstream.Transport
}

func (l *link) close() {
	if l != nil {
		_ = l.conn.Close() // fails only if it is closed; holders reopen their watches elsewhere
	}
}

func newMembers(conns *connections, left func(endpoint string)) *members {
	ms := &members{etcd: conns.etcd, conns: conns, left: left, byID: make(map[uint64]*member)}
	ms.open, ms.markClosed = context.WithCancel(ms.etcd.Ctx())
	context.AfterFunc(ms.open, ms.close)
	return ms
}

// close ends the probes and closes the links. Later requests go to the endpoints. It is idempotent.
func (ms *members) close() {
	ms.markClosed()
	ms.mu.Lock()
	defer ms.mu.Unlock()
	for _, m := range ms.byID {
		m.link.close()
	}
	ms.byID = nil
}

// usable returns the link to a trusted, connected member. Otherwise it returns nil and starts a probe if
// one is due.
func (ms *members) usable(id uint64) *link {
	if id == 0 {
		return nil
	}
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if ms.byID == nil {
		return nil
	}
	m := ms.byID[id]
	if m == nil {
		m = &member{id: id, backoff: timing.Backoff{First: minProbePause, Max: maxProbePause}}
		ms.byID[id] = m
	}
	if m.trusted && m.link.conn.GetState() == connectivity.Ready {
		return m.link
	}
	ms.suspectLocked(m)
	if !m.probing && !time.Now().Before(m.nextProbe) {
		m.probing = true
		go ms.probe(m, m.link) // ends within its timeouts, or with ms.open
	}
	return nil
}

// suspect stops the use of a member until it passes another probe.
func (ms *members) suspect(id uint64) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	ms.suspectLocked(ms.byID[id])
}

func (ms *members) suspectLocked(m *member) {
	if m != nil && m.trusted {
		m.trusted = false
		ms.left(m.link.endpoint)
	}
}

// probe connects to a member, preferably by its old link, and records the result.
func (ms *members) probe(m *member, old *link) {
	var found *link
	list, err := ms.list()
	if err == nil {
		found = ms.connect(list, m.id, old)
	}
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if err == nil {
		ms.dropRemovedLocked(list, m)
	}
	m.probing, m.trusted = false, found != nil
	switch {
	case ms.byID[m.id] != m:
		found.close()
	case found == nil:
		m.nextProbe = time.Now().Add(hedge.Jitter(m.backoff.Next()))
	default:
		if found != old {
			old.close()
		}
		m.link = found
		m.backoff.Reset()
	}
}

// dropRemovedLocked forgets the members that have left the cluster, except one whose backoff must last.
// ms.mu must be held.
func (ms *members) dropRemovedLocked(list *clientv3.MemberListResponse, except *member) {
	for id, m := range ms.byID {
		if m != except && !slices.ContainsFunc(list.Members, func(listed *pb.Member) bool { return listed.ID == id }) {
			m.link.close()
			delete(ms.byID, id)
		}
	}
}

func (ms *members) list() (*clientv3.MemberListResponse, error) {
	ctx, cancel := context.WithTimeout(ms.open, probeTimeout)
	defer cancel()
	return hedge.Do(ctx, &ms.conns.pacer, func(ctx context.Context) (*clientv3.MemberListResponse, error) { return ms.etcd.MemberList(ctx) })
}

// connect returns a verified link to one of a member's client URLs, or nil.
func (ms *members) connect(list *clientv3.MemberListResponse, id uint64, old *link) *link {
	i := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.ID == id && !m.IsLearner })
	own := ms.etcd.Endpoints()
	if i < 0 || len(own) == 0 {
		return nil
	}
	for _, advertised := range list.Members[i].ClientURLs {
		endpoint, ok := endpointLike(own[0], advertised)
		if !ok {
			continue
		}
		l := old
		if l == nil || l.endpoint != endpoint {
			l = ms.dial(id, endpoint)
			if l == nil {
				continue
			}
		}
		if ms.verify(l, list.Header.GetClusterId(), id) {
			return l
		}
		if l != old {
			l.close()
		}
	}
	return nil
}

func (ms *members) dial(id uint64, endpoint string) *link {
	conn, err := ms.etcd.Dial(endpoint)
	if err != nil {
		return nil
	}
	watcher := clientv3.NewWatchFromWatchClient(pb.NewWatchClient(watchConn{ms.etcd.ActiveConnection(), ms, id}), ms.etcd)
	streams := ms.conns.newTransport(leaderhint.Ask(ms.conns.alive), conn, func() { ms.suspect(id) })
	return &link{endpoint: endpoint, conn: conn, watcher: watcher, streams: streams}
}

// verify reports whether a link leads to the expected member, and whether that reaches a quorum. An
// advertised URL such as localhost may lead to another cluster, whose locks would exclude nobody.
func (ms *members) verify(l *link, cluster, id uint64) bool {
	ctx, cancel := context.WithTimeout(ms.open, probeTimeout)
	defer cancel()
	// The address gets no credentials until it has named the cluster.
	if named, _ := askCluster(ctx, l.conn, login.Anonymous{}); named != clusterid.Format(cluster) {
		return false
	}
	resp, err := pb.NewClusterClient(l.conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
	return err == nil && resp.GetHeader().GetClusterId() == cluster && resp.GetHeader().GetMemberId() == id
}

// endpointLike returns the address of an advertised URL with the scheme of the client's own endpoint. The
// scheme selects TLS, so a member cannot make the client send its credentials in plain text.
func endpointLike(own, advertised string) (endpoint string, ok bool) {
	u, err := url.Parse(advertised)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return "", false
	}
	own = strings.ToLower(own)
	switch {
	case strings.HasPrefix(own, "https://"), strings.HasPrefix(own, "unixs:"):
		return "https://" + u.Host, true
	case strings.HasPrefix(own, "http://"):
		return "http://" + u.Host, true
	default:
		return u.Host, true
	}
}

// watchConn opens streams at a member while that is usable, and otherwise on the client's own connection.
// A watch therefore resumes elsewhere if the member dies.
type watchConn struct {
	grpc.ClientConnInterface

	members *members
	id      uint64
}

// NewStream opens a stream.
func (c watchConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if l := c.members.usable(c.id); l != nil {
		if stream, err := l.conn.NewStream(ctx, desc, method, append(slices.Clip(opts), grpc.WaitForReady(false))...); err == nil {
			return stream, nil
		}
	}
	return c.ClientConnInterface.NewStream(ctx, desc, method, opts...)
}
