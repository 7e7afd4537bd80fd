package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
)

const (
	expiringPrefix = "expiring/"
	renewedPrefix  = "renewed/"
	// renewedTTL is the TTL of the leases that are kept alive, in seconds.
	renewedTTL = 5
	// expiryTimeout bounds the wait for the last delete event after the common deadline.
	expiryTimeout = 10 * time.Minute
)

// expiry measures how late leases expire when their deadlines coincide.
func (o options) expiry(ctx context.Context, _ *faults.Node, c *clientv3.Client) (string, error) {
	target := time.Now().Add(o.within)
	ctx, cancel := context.WithDeadline(ctx, target.Add(expiryTimeout))
	defer cancel()
	deadlines, err := o.grantUntil(ctx, c, target)
	if err != nil {
		return "", err
	}
	if err := o.keepAlive(ctx, c); err != nil {
		return "", err
	}
	present, err := c.Get(ctx, expiringPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return "", err
	}
	if time.Now().After(target) {
		return "", errSlowSetup
	}
	if int(present.Count) != o.expiring {
		return "", fmt.Errorf("%d leases expired early", o.expiring-int(present.Count))
	}
	delays, err := awaitDeletes(c.Watch(ctx, expiringPrefix, clientv3.WithPrefix(), clientv3.WithRev(present.Header.Revision+1)), deadlines)
	if err != nil {
		return "", err
	}
	last := time.Since(slices.MaxFunc(deadlines, time.Time.Compare))
	// A lease whose keepalives were starved would expire within its TTL.
	time.Sleep((renewedTTL + 1) * time.Second)
	kept, err := c.Get(ctx, renewedPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return "", err
	}
	if int(kept.Count) != o.renewed {
		return "", fmt.Errorf("%d of %d renewed leases were lost", o.renewed-int(kept.Count), o.renewed)
	}
	slices.Sort(delays)
	return fmt.Sprintf("expiry leases=%d last=%v p50=%v max=%v renewed=%d", o.expiring, last.Round(time.Millisecond),
		delays[len(delays)/2].Round(time.Millisecond), delays[len(delays)-1].Round(time.Millisecond), kept.Count), nil
}

var errSlowSetup = errors.New("the grants did not finish before the common deadline; raise -within")

// grantUntil grants leases with one key each, whose TTLs end in the second after target. It returns the
// earliest time at which each may expire.
func (o options) grantUntil(ctx context.Context, c *clientv3.Client, target time.Time) ([]time.Time, error) {
	deadlines := make([]time.Time, o.expiring)
	return deadlines, each(ctx, o.expiring, func(ctx context.Context, i int) error {
		sent := time.Now()
		if target.Sub(sent) < 2*time.Second {
			return errSlowSetup
		}
		ttl := target.Sub(sent).Truncate(time.Second) + time.Second
		deadlines[i] = sent.Add(ttl)
		_, err := grantWithKey(ctx, c, int64(ttl/time.Second), expiringPrefix+strconv.Itoa(i))
		return err
	})
}

// keepAlive grants leases with one key each, and renews them until ctx ends.
func (o options) keepAlive(ctx context.Context, c *clientv3.Client) error {
	return each(ctx, o.renewed, func(call context.Context, i int) error {
		id, err := grantWithKey(call, c, renewedTTL, renewedPrefix+strconv.Itoa(i))
		if err != nil {
			return err
		}
		// The client drops responses that nobody reads, and goes on renewing.
		_, err = c.KeepAlive(ctx, id)
		return err
	})
}

func grantWithKey(ctx context.Context, c *clientv3.Client, ttl int64, key string) (clientv3.LeaseID, error) {
	l, err := c.Grant(ctx, ttl)
	if err != nil {
		return 0, fmt.Errorf("grant: %w", err)
	}
	if _, err := c.Put(ctx, key, "", clientv3.WithLease(l.ID)); err != nil {
		return 0, fmt.Errorf("put %s: %w", key, err)
	}
	return l.ID, nil
}

// awaitDeletes returns how long after its deadline each key's delete event arrived.
func awaitDeletes(events clientv3.WatchChan, deadlines []time.Time) (delays []time.Duration, err error) {
	for resp := range events {
		if err := resp.Err(); err != nil {
			return nil, fmt.Errorf("watch: %w", err)
		}
		now := time.Now()
		for _, e := range resp.Events {
			i, err := strconv.Atoi(strings.TrimPrefix(string(e.Kv.Key), expiringPrefix))
			if err != nil {
				return nil, err
			}
			delay := now.Sub(deadlines[i])
			if delay < 0 {
				return nil, fmt.Errorf("the lease of %s expired %v early", e.Kv.Key, -delay)
			}
			delays = append(delays, delay)
		}
		if len(delays) == len(deadlines) {
			return delays, nil
		}
	}
	return nil, fmt.Errorf("the watch ended after %d of %d delete events", len(delays), len(deadlines))
}
