//go:build integration && clients

package contract

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
)

// goWatchLeavesFrozenNode has clients that hold no lock. About a third of them watch through the endpoint that freezes.
func goWatchLeavesFrozenNode(e *env) {
	const clients, promised, roundTrips = 24, 15 * time.Second, 10 * time.Second
	e.connect(3)
	var watches []clientv3.WatchChan
	for range clients {
		locks, err := client.Dial(client.Config{Endpoints: e.endpoints})
		check(e.T, err)
		e.Cleanup(func() { _ = locks.Close(context.Background()) })
		watch := locks.Etcd().Watch(e.Context(), e.name, clientv3.WithCreatedNotify())
		<-watch
		watches = append(watches, watch)
	}
	e.links[0].SetBlackhole(true)
	_, err := e.etcd.Put(e.bound(), e.name, "changed")
	check(e.T, err)
	timeout := time.After(promised + roundTrips)
	for _, watch := range watches {
		select {
		case resp := <-watch:
			if len(resp.Events) != 1 {
				e.Fatalf("a watch got %d events: %v", len(resp.Events), resp.Err())
			}
		case <-timeout:
			e.Fatal("a watch has missed the change")
		}
	}
}
