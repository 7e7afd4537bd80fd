package peer

import (
	"context"
	"errors"
	"sync"
	"testing"
)

func TestUrgentCallsHaveAReserve(t *testing.T) {
	n := start(t, func(c *Config) { c.Urgent = func(request []byte) bool { return string(request) == "urgent" } })
	var stalled, callers sync.WaitGroup
	t.Cleanup(callers.Wait)
	stalled.Add(maxRunning)
	n.meshes[2].Handle(func(ctx context.Context, _ uint64, request []byte) []byte {
		if string(request) == "stall" {
			stalled.Done()
			<-ctx.Done()
		}
		return request
	})
	for range maxRunning {
		callers.Go(func() { n.meshes[1].Call(t.Context(), 2, []byte("stall")) })
	}
	stalled.Wait()
	for request, want := range map[string]error{"ordinary": ErrUnsent, "urgent": nil} {
		if _, err := n.meshes[1].Call(t.Context(), 2, []byte(request)); !errors.Is(err, want) {
			t.Errorf("%s call: %v, want %v", request, err, want)
		}
	}
}
