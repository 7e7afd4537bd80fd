package command

import (
	"errors"
	"net"
	"testing"
	"time"
)

func TestCommandTimeoutEndsALogin(t *testing.T) {
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	c := connection{endpoints: silent.Addr().String(), user: "root:secret", dialTimeout: 15 * time.Second, commandTimeout: 50 * time.Millisecond}
	began := time.Now()
	if _, err := c.open(t.Context()); !errors.Is(err, errNoAnswer) || time.Since(began) >= c.dialTimeout {
		t.Errorf("got %v after %v", err, time.Since(began))
	}
}
