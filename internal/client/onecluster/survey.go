package onecluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/client/addresses"
)

const (
	// surveyTimeout bounds a survey, which continues after its callers have stopped waiting.
	surveyTimeout = 10 * time.Second
	// maxAddresses bounds the addresses of one endpoint that a survey asks.
	maxAddresses = 64
)

// Network is a client's way to its endpoints.
type Network interface {
	Endpoints() []string
	// Resolve returns the addresses of an endpoint. The address "" stands for the client's usual choice.
	Resolve(ctx context.Context, endpoint string) ([]string, error)
	// Ask returns the cluster of an address, or "" if its server names none. It leaves no connection open.
	Ask(ctx context.Context, endpoint, address string) (id string, err error)
}

// survey asks every address of every endpoint for its cluster.
type survey struct {
	// done is closed after the check has evaluated the results.
	done    chan struct{}
	network Network
	// session is the cluster that has just opened a session, or "".
	session string
	// first is set if no caller has had a result yet.
	first  bool
	record func(address, id string)
}

// listing has the addresses of the endpoints. It is incomplete if a lookup has failed.
type listing struct {
	addresses  []string
	incomplete bool
}

func (s *survey) run(ctx context.Context) (listed listing) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	endpoints := s.network.Endpoints()
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, endpoint := range endpoints {
		asking.Go(func() {
			found, err := s.network.Resolve(ctx, endpoint)
			slices.Sort(found)
			mu.Lock()
			defer mu.Unlock()
			listed.incomplete = listed.incomplete || err != nil
			for _, address := range found[:min(len(found), maxAddresses)] {
				listed.addresses = append(listed.addresses, addresses.Label(endpoint, address))
				if len(endpoints) == 1 && len(found) == 1 && (s.session != "" || s.first) {
					s.record(addresses.Label(endpoint, address), s.session) // the session's response came from there
				} else {
					asking.Go(func() { s.ask(ctx, endpoint, address) })
				}
			}
		})
	}
	asking.Wait()
	return listed
}

func (s *survey) ask(ctx context.Context, endpoint, address string) {
	if id, err := s.network.Ask(ctx, endpoint, address); err == nil {
		s.record(addresses.Label(endpoint, address), id)
	}
}
