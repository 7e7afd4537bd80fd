package undo

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// A plan is a gzip stream of JSON lines: the header, and then the changes in key order.
const planFormat = "latchkey undo 1"

type header struct {
	Format  string `json:"format"`
	Cluster uint64 `json:"cluster"`
	Prefix  []byte `json:"prefix"`
	// Base is the revision whose state the changes start from.
	Base int64 `json:"base"`
}

// Action is the kind of a Change.
type Action string

// The actions. Skip and Keep are only shown: the key differs, but is leased or would need Request.Overwrite.
const (
	Create Action = "create"
	Update Action = "update"
	Delete Action = "delete"
	Skip   Action = "skip"
	Keep   Action = "keep"
)

// Change returns one key to its earlier state.
type Change struct {
	Action Action `json:"action"`
	Key    []byte `json:"key"`
	Value  []byte `json:"value,omitempty"`
	// ModRevision is the key's at the base revision, or 0 if it did not exist.
	ModRevision int64 `json:"mod_revision,omitempty"`
}

// Source visits the keys of an earlier state in order, and returns visit's first error. It may include keys outside the prefix.
type Source func(visit func(*mvccpb.KeyValue) error) error

// At returns the state of a prefix at a revision of the cluster's history.
func (s *Store) At(ctx context.Context, prefix []byte, rev int64) Source {
	return func(visit func(*mvccpb.KeyValue) error) error {
		for kv, err := range s.scan(ctx, prefix, rev) {
			if err != nil {
				return fmt.Errorf("read revision %d: %w", rev, err)
			}
			if err := visit(kv); err != nil {
				return err
			}
		}
		return nil
	}
}

// Request describes a plan.
type Request struct {
	Prefix []byte
	Source Source
	// Overwrite allows updates and deletes.
	Overwrite bool
}

// leased also covers a lock's entry that has lost its lease, as in a mirrored store. kv may be nil.
func leased(kv *mvccpb.KeyValue) bool {
	return kv.GetLease() != 0 || bytes.HasPrefix(kv.GetValue(), []byte(queue.ValuePrefix))
}

// difference returns the change from a key's present state to its earlier one. One of them may be nil.
func difference(was, is *mvccpb.KeyValue) (c Change, differs bool) {
	c = Change{Action: Update, Key: was.GetKey(), Value: was.GetValue(), ModRevision: is.GetModRevision()}
	switch {
	case was == nil:
		c.Action, c.Key = Delete, is.Key
	case is == nil:
		c.Action = Create
	case bytes.Equal(was.Value, is.Value) && was.Lease == is.Lease:
		return c, false
	}
	if leased(was) || leased(is) {
		c.Action = Skip
	}
	return c, true
}

// Plan writes a plan to w, and passes each change to show. It does not write to the cluster.
func (s *Store) Plan(ctx context.Context, w io.Writer, r Request, show func(Change) error) error {
	now, err := s.now(ctx, r.Prefix)
	if err != nil {
		return err
	}
	zipped, err := gzip.NewWriterLevel(w, gzip.BestSpeed)
	if err != nil {
		return err
	}
	out := json.NewEncoder(zipped)
	if err := out.Encode(header{Format: planFormat, Cluster: now.ClusterId, Prefix: r.Prefix, Base: now.Revision}); err != nil {
		return err
	}
	s.progress("reading the keys")
	compared := 0
	err = join(r, s.scan(ctx, r.Prefix, now.Revision), func(was, is *mvccpb.KeyValue) error {
		compared++
		if compared%progressStep == 0 {
			s.progress(fmt.Sprintf("compared %d keys", compared))
		}
		c, differs := difference(was, is)
		if !differs {
			return nil
		}
		if is != nil && c.Action != Skip && !r.Overwrite {
			c.Action = Keep
		}
		if err := show(c); err != nil || c.Action == Skip || c.Action == Keep {
			return err
		}
		return out.Encode(c)
	})
	if err != nil {
		return err
	}
	return zipped.Close()
}

// join visits each key that the source or the present state has under the prefix.
func join(r Request, present iter.Seq2[*mvccpb.KeyValue, error], visit func(was, is *mvccpb.KeyValue) error) error {
	next, stop := iter.Pull2(present)
	defer stop()
	is, failed, _ := next()
	// advance visits the present keys below a key, or all of them if it is nil.
	advance := func(key []byte) error {
		for ; is != nil && (key == nil || bytes.Compare(is.Key, key) < 0); is, failed, _ = next() {
			if err := visit(nil, is); err != nil {
				return err
			}
		}
		return failed
	}
	var last []byte
	err := r.Source(func(was *mvccpb.KeyValue) error {
		if !bytes.HasPrefix(was.Key, r.Prefix) {
			return nil
		}
		if bytes.Compare(was.Key, last) <= 0 {
			return fmt.Errorf("the source has key %q out of order; use another backup", was.Key)
		}
		last = was.Key
		if err := advance(was.Key); err != nil {
			return err
		}
		if !bytes.Equal(is.GetKey(), was.Key) {
			return visit(was, nil)
		}
		same := is
		is, failed, _ = next()
		return visit(was, same)
	})
	if err != nil {
		return err
	}
	return advance(nil)
}

// maxChangeBytes bounds one line of a plan, which is read into memory. A value takes 4/3 of its size.
const maxChangeBytes = 256 << 20

// errBadPlan is returned for a file that Plan did not write completely.
var errBadPlan = errors.New("the file is not a complete plan; run latchkey undo plan again")

// readPlan visits a plan's changes from its start. The checksum is verified only at the end.
func readPlan(r io.ReadSeeker, visit func(Change) error) (h header, err error) {
	if _, err := r.Seek(0, io.SeekStart); err != nil {
		return h, err
	}
	zipped, err := gzip.NewReader(r)
	if err != nil {
		return h, fmt.Errorf("%w: %w", err, errBadPlan)
	}
	line := &io.LimitedReader{R: zipped, N: bounded.Settings}
	in := json.NewDecoder(line)
	if in.Decode(&h) != nil || h.Format != planFormat {
		return h, errBadPlan
	}
	for last := []byte(nil); ; {
		var c Change
		line.N = maxChangeBytes
		switch err := in.Decode(&c); {
		case err != nil && line.N == 0:
			return h, fmt.Errorf("a change is larger than %d MiB: %w", maxChangeBytes>>20, errBadPlan)
		case errors.Is(err, io.EOF):
			return h, nil
		case err != nil:
			return h, fmt.Errorf("%w: %w", err, errBadPlan)
		}
		if bytes.Compare(c.Key, last) <= 0 || c.Action != Create && c.Action != Update && c.Action != Delete {
			return h, errBadPlan
		}
		last = c.Key
		if err := visit(c); err != nil {
			return h, err
		}
	}
}
