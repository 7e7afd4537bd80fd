package datadir

import "slices"

// AddObjectors durably adds peers to Identity.Objectors. It must be called before Finish.
func (d *Dir) AddObjectors(nodes ...uint64) error {
	d.id.Objectors = slices.Compact(slices.Sorted(slices.Values(slices.Concat(d.id.Objectors, nodes))))
	return d.write()
}

// MarkListed durably sets Identity.Listed if the identity has several nodes. It must be called before Finish.
func (d *Dir) MarkListed() error {
	if d.id.Listed || len(d.id.Nodes) <= 1 {
		return nil
	}
	d.id.Listed = true
	return d.write()
}
