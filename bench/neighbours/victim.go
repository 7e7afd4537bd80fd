package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
)

const (
	victimTTL = 5
	// victimPause lies between two cycles of a session, so that the victim adds little load.
	victimPause = 100 * time.Millisecond
)

// victim is a well-behaved client whose locks lie on all shards.
type victim struct {
	client   *clientv3.Client
	sessions []*concurrency.Session
	stop     context.CancelFunc
	running  sync.WaitGroup

	// mu protects the fields below.
	mu             sync.Mutex
	gap            time.Duration
	cycles, failed int
}

// connect returns a client. A user's password is its name.
func connect(endpoints []string, user string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints: endpoints, Username: user, Password: user, Logger: etcdlog.New(slog.New(slog.DiscardHandler)), DialTimeout: 10 * time.Second,
	})
}

// enableAuth adds the users root, victim and neighbour. The last two may use the keys from "a" to "z".
func enableAuth(ctx context.Context, endpoints []string) (err error) {
	c, err := connect(endpoints[:1], "")
	if err != nil {
		return err
	}
	step := func(_ any, failed error) { err = errors.Join(err, failed) }
	for _, name := range []string{"root", "victim", "neighbour"} {
		step(c.RoleAdd(ctx, name))
		step(c.RoleGrantPermission(ctx, name, "a", "{", clientv3.PermissionType(clientv3.PermReadWrite)))
		step(c.UserAdd(ctx, name, name))
		step(c.UserGrantRole(ctx, name, name))
	}
	step(c.AuthEnable(ctx))
	return errors.Join(err, c.Close())
}

func startVictim(ctx context.Context, endpoints []string, sessions int, auth bool) (*victim, error) {
	user := ""
	if auth {
		user = "victim"
	}
	client, err := connect(endpoints, user)
	if err != nil {
		return nil, err
	}
	v := &victim{client: client}
	ctx, v.stop = context.WithCancel(ctx)
	for i := range sessions {
		s, err := concurrency.NewSession(client, concurrency.WithTTL(victimTTL))
		if err != nil {
			v.close()
			return nil, err
		}
		v.sessions = append(v.sessions, s)
		v.running.Go(func() { v.cycle(ctx, concurrency.NewMutex(s, fmt.Sprintf("%c-victim", 'a'+i*26/sessions))) })
	}
	return v, nil
}

// cycle acquires and releases a lock until ctx ends. A gap that is still open then counts too.
func (v *victim) cycle(ctx context.Context, m *concurrency.Mutex) {
	for since := time.Now(); ctx.Err() == nil; time.Sleep(victimPause) {
		err := m.Lock(ctx)
		if err == nil {
			err = m.Unlock(ctx)
		}
		v.mu.Lock()
		v.gap = max(v.gap, time.Since(since))
		if err == nil {
			v.cycles++
			since = time.Now().Add(victimPause)
		} else if ctx.Err() == nil {
			v.failed++
		}
		v.mu.Unlock()
	}
}

// report stops the cycles and describes them.
func (v *victim) report() string {
	v.stop()
	v.running.Wait()
	lost := 0
	for _, s := range v.sessions {
		select {
		case <-s.Done():
			lost++
		default:
		}
	}
	return fmt.Sprintf("lost=%d failed=%d cycles=%d gap=%v", lost, v.failed, v.cycles, v.gap.Round(time.Millisecond))
}

func (v *victim) close() {
	v.stop()
	_ = v.client.Close() // the cluster is discarded
	v.running.Wait()
}
