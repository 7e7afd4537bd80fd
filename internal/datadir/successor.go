package datadir

import "cmp"

// JoiningDataDirID returns the data directory ID under which a directory asks to join if it is new or its member was
// removed.
func (id *Identity) JoiningDataDirID() string { return cmp.Or(id.Successor, id.DataDirID) }

// MarkRemoved durably sets Identity.Successor, unless it is set.
func (d *Dir) MarkRemoved() (err error) {
	if d.id.Successor != "" {
		return nil
	}
	if d.id.Successor, err = newDataDirID(); err != nil {
		return err
	}
	return d.write()
}

// Bind stores the identity under which a cluster has admitted JoiningDataDirID. The caller must then close the
// directory. The next Open deletes its logs and state.
func (d *Dir) Bind(id Identity) error {
	id.Joining = true
	return d.become(Config{}, id, d.id.JoiningDataDirID())
}
