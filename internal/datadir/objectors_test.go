package datadir

import (
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Objectors outlast restarts and failed joins, in a format that earlier releases refuse. They end when the node joins or starts.
func TestObjectors(t *testing.T) {
	for _, joins := range []bool{false, true} {
		c := configOn(vfs.NewMem())
		for _, nodes := range [][]uint64{{3, 1}, {2, 3}} {
			d, err := Open(c)
			if err == nil {
				err = d.AddObjectors(nodes...)
			}
			if err != nil {
				t.Fatal(err)
			}
			closed(t, d)
		}
		rejected, joining := errors.New("rejected"), c
		joining.Join = func(string) (Identity, error) { return Identity{}, rejected }
		if _, err := Open(joining); !errors.Is(err, rejected) {
			t.Fatal(err)
		}
		d, err := Open(c)
		if err != nil {
			t.Fatal(err)
		}
		if id := d.Identity(); !slices.Equal(id.Objectors, []uint64{1, 2, 3}) || id.Format != checkingFormat || id.Joining {
			t.Errorf("after restarts: %+v", id)
		}
		closed(t, d)
		node, format := c.New.NodeID, Format
		if joins {
			node, format = 9, laterFormat
			c.Join = func(string) (Identity, error) { return Identity{NodeID: 9, Replica: 2}, nil }
		}
		d = open(t, c)
		if id := d.Identity(); id.Objectors != nil || id.Format != format || id.NodeID != node {
			t.Errorf("after the start (joined: %v): %+v", joins, id)
		}
		closed(t, d)
	}
}

// A listed node keeps its members through a restart that lists no peer, and takes those of another list.
func TestListed(t *testing.T) {
	c := configOn(vfs.NewMem())
	for i, step := range []struct {
		listed, want, format int
		mark                 bool
	}{
		{3, 3, Format, false},
		{1, 1, Format, true},
		{3, 3, checkingFormat, true},
		{1, 3, checkingFormat, false},
		{2, 2, checkingFormat, false},
		{1, 2, checkingFormat, false},
	} {
		c.New.Nodes = make([]Member, step.listed)
		d, err := Open(c)
		if err == nil && step.mark {
			err = d.MarkListed()
		}
		if err != nil {
			t.Fatal(err)
		}
		if id := d.Identity(); len(id.Nodes) != step.want || id.Format != step.format {
			t.Errorf("start %d: %+v, want %d nodes", i, id, step.want)
		}
		closed(t, d)
	}
}
