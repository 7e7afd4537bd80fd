package peercall

import (
	"context"
	"errors"
	"testing"

	"github.com/latchkey-db/latchkey/internal/raft"
)

var (
	double   = Node.Declare(190, "Double", AnyNode, (*Wire).Int[int], (*Wire).Int[int])
	ofSystem = System.Declare(191, "OfSystem", Leadership, Nothing, Nothing)
	ofShard  = Shard.Declare(192, "OfShard", Leadership, (*Wire).Uint[uint64], Nothing)
)

// direct is a mesh to one table.
type direct struct{ Table }

func (d *direct) Call(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
	return d.Handle(ctx, request), nil
}

func TestStartingNodeRejectsCallsUntilItServesThem(t *testing.T) {
	var node direct
	if _, err := double.Call(t.Context(), &node, 1, 4); !errors.Is(err, raft.ErrStopped) {
		t.Errorf("a method of the node: %v", err)
	}
	// These errors tell the caller that a write has had no effect.
	if _, err := ofSystem.Call(t.Context(), &node, 1, None{}); !errors.Is(err, raft.ErrNotLeader) {
		t.Errorf("a method of the system shard: %v", err)
	}
	if _, err := ofShard.Call(t.Context(), &node, 1, 2); !errors.Is(err, raft.ErrNotLeader) {
		t.Errorf("a method of a data shard: %v", err)
	}
	node.Serve(double, func(_ context.Context, n int) (int, error) { return 2 * n, nil })
	if got, err := double.Call(t.Context(), &node, 1, 4); got != 8 || err != nil {
		t.Errorf("got %d, %v", got, err)
	}
	if err := ErrorOf(node.Handle(t.Context(), []byte{double.Number})); err == nil || err.Error() != ErrMalformed.Error() {
		t.Errorf("a request without its field: %v", err)
	}
}

func TestMethodThatAReleaseLacks(t *testing.T) {
	if got := string(new(Table).Handle(t.Context(), []byte{193})); got != "\xffmalformed message: method 193" {
		t.Errorf("the rejection is %q", got)
	}
	for response, want := range map[string]bool{
		"\xffremote: malformed message: method 190": true,
		"\xffmalformed message: method 190":         true,
		"\xffmalformed message: method 19":          false,
		"\xffmalformed message":                     false,
	} {
		if _, err := double.Decode([]byte(response)); err == nil || errors.Is(err, errors.ErrUnsupported) != want {
			t.Errorf("%q: %v", response, err)
		}
	}
}

func TestNumberCannotBeReused(t *testing.T) {
	for name, number := range map[string]byte{"declared": double.Number, "retired": 27, "relay": 200} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if recover() == nil {
					t.Error("the declaration was accepted")
				}
			}()
			Node.Declare(number, "Other", AnyNode, Nothing, Nothing)
		})
	}
}
