package peer

import (
	"errors"
	"testing"
)

// A second process is a duplicate while the first responds, and a restart if the first one's streams are half-open.
func TestSecondProcess(t *testing.T) {
	n := start(t, shortly)
	n.meshes[1].Reach(2)
	until(t, "the stream of calls", func() bool { return n.meshes[1].Reached(2) })
	second := New(n.meshes[2].cfg)
	defer second.Close()
	connect := func() error {
		ch, err := second.open(t.Context(), greeting{To: 1, Purpose: carriesCalls})
		if err == nil {
			ch.close()
		}
		return err
	}
	if r, ok := errors.AsType[*RefusedError](connect()); !ok || r.Kind != RefusedDuplicate {
		t.Errorf("a copy got %v, want a refusal as a duplicate", r)
	}
	if second.FindDuplicate(t.Context()) == nil {
		t.Error("the copy has not found the original")
	}
	if err := n.meshes[2].FindDuplicate(t.Context()); err != nil {
		t.Errorf("the original takes itself for a copy: %v", err)
	}
	thaw := n.doors[2].freeze()
	defer thaw()
	if err := connect(); err != nil {
		t.Errorf("the successor of a silent process: %v", err)
	}
}
