package client

import (
	"errors"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestInvalidInput(t *testing.T) {
	t.Parallel()
	c := New(dial(t, clientv3.Config{}, startCluster(t, 1)...).Client)
	s := open(t, c, longTTL, "")
	acquire := func(name string, opts ...Option) error { _, err := s.Acquire(t.Context(), name, opts...); return err }
	_, noTTL := c.Open(t.Context(), 0)
	for _, err := range []error{noTTL, acquire("a", Permits(3, 2)), acquire("a", Shared(), Permits(1, 2))} {
		wantError(t, err, ErrOption)
	}
	for _, err := range []error{acquire("\xff"), acquire("a", As("\xff")), acquire("a", Metadata("\xff"))} {
		if !errors.Is(err, ErrOption) || !strings.Contains(err.Error(), "UTF-8") {
			t.Errorf("got %v, want ErrOption that mentions UTF-8", err)
		}
	}
	for want, err := range map[string]error{
		"HoldAtLeast(-1ns)":      acquire("a", HoldAtLeast(-1)),
		"HoldAtMost(-1ns)":       acquire("a", HoldAtMost(-1)),
		"exceed HoldAtMost(1ns)": acquire("a", HoldAtLeast(2), HoldAtMost(1)),
	} {
		if !errors.Is(err, ErrOption) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want ErrOption that mentions %s", err, want)
		}
	}
	// An election uses the KV API, which accepts any key.
	_, err := open(t, c, longTTL, "\xff").Campaign(t.Context(), "\xff", "me")
	check(t, err)
}
