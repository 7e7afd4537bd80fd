package budget

import "sync"

const (
	// leasesPerWorker is how many leases may wait for each keepalive worker, at about 100 bytes each.
	leasesPerWorker = 64
	// minStreamLeases is the number that a stream may have pending whatever the others have.
	minStreamLeases = 16
	// One client gets at most 1/clientWorkersPart of the workers, or minClientWorkers if that is more. Its runnable
	// workers delay the goroutines of all other calls.
	clientWorkersPart, minClientWorkers = 4, 512
)

// Keepalives divides a node's keepalive workers among its streams, and knows the leases that have a keepalive
// pending. It refuses nothing: a stream above its share is read more slowly. It is safe for concurrent use.
type Keepalives struct {
	workers int

	// mu protects the fields below, and those of each stream.
	mu sync.Mutex
	// leases counts the streams in which each lease is pending, and pending is the sum.
	leases  map[int64]int32
	pending int
	// accounts has the users and connections with a pending lease.
	accounts map[Client]keepaliveLoad
	idle     int
	pauses   uint64
}

// keepaliveLoad counts an account's pending leases and the streams that have some.
type keepaliveLoad struct{ streams, pending int }

// NewKeepalives returns a budget for a number of workers.
func NewKeepalives(workers int) *Keepalives {
	return &Keepalives{workers: workers, leases: make(map[int64]int32), accounts: make(map[Client]keepaliveLoad)}
}

// Pending reports whether a keepalive for a lease has been read and not yet served. k may be nil.
func (k *Keepalives) Pending(lease int64) bool {
	if k == nil {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.leases[lease] > 0
}

// Usage counts pending leases.
func (k *Keepalives) Usage() Usage {
	k.mu.Lock()
	u := Usage{Name: "keepalives", Limit: int64(k.workers) * leasesPerWorker, Used: int64(k.pending), Waits: k.pauses}
	clients := make([]ClientUsage, 0, len(k.accounts))
	for account, l := range k.accounts {
		clients = append(clients, ClientUsage{Client: account, Held: int64(l.pending)})
	}
	k.mu.Unlock()
	u.Heaviest = Heaviest(clients)
	return u
}

// KeepaliveStream is one stream's part of Keepalives.
type KeepaliveStream struct {
	k       *Keepalives
	account Client
	pending int
}

// Stream returns the part of a new stream.
func (k *Keepalives) Stream(c Client) *KeepaliveStream {
	return &KeepaliveStream{k: k, account: c.Account()}
}

// Begin marks a lease as pending in the stream.
func (s *KeepaliveStream) Begin(lease int64) { s.add(lease, 1) }

// End undoes Begin.
func (s *KeepaliveStream) End(lease int64) { s.add(lease, -1) }

func (s *KeepaliveStream) add(lease int64, n int) {
	k := s.k
	k.mu.Lock()
	defer k.mu.Unlock()
	k.leases[lease] += int32(n)
	if k.leases[lease] == 0 {
		delete(k.leases, lease)
	}
	l := k.accounts[s.account]
	if s.pending == 0 || s.pending+n == 0 {
		l.streams += n
	}
	s.pending, l.pending, k.pending = s.pending+n, l.pending+n, k.pending+n
	k.accounts[s.account] = l
	if l.pending == 0 {
		delete(k.accounts, s.account)
	}
}

// Workers returns the stream's share, which may be 0. Busy clients get equal parts, and divide theirs among their busy streams.
func (s *KeepaliveStream) Workers() int {
	s.k.mu.Lock()
	defer s.k.mu.Unlock()
	most := max(s.k.workers/clientWorkersPart, minClientWorkers)
	return s.shareLocked(min(s.k.workers, most*max(len(s.k.accounts), 1)))
}

func (s *KeepaliveStream) shareLocked(of int) int {
	return of / max(len(s.k.accounts), 1) / max(s.k.accounts[s.account].streams, 1)
}

// Full reports whether the stream must not be read until one of its renewals has ended.
func (s *KeepaliveStream) Full() bool {
	k := s.k
	k.mu.Lock()
	defer k.mu.Unlock()
	limit := k.workers * leasesPerWorker
	if k.pending < limit || s.pending < max(s.shareLocked(limit), minStreamLeases) {
		return false
	}
	k.pauses++
	return true
}

// Rest counts a worker as idle, unless the node has enough idle ones.
func (s *KeepaliveStream) Rest() bool {
	s.k.mu.Lock()
	defer s.k.mu.Unlock()
	if s.k.idle >= s.k.workers {
		return false
	}
	s.k.idle++
	return true
}

// Wake undoes n calls of Rest.
func (s *KeepaliveStream) Wake(n int) {
	s.k.mu.Lock()
	defer s.k.mu.Unlock()
	s.k.idle -= n
}
