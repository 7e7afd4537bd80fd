package datadir

import "cmp"

// JoinInstance returns the instance under which a directory asks to join if it is new or its member was removed.
func (id *Identity) JoinInstance() string { return cmp.Or(id.Successor, id.Instance) }

// MarkRemoved durably sets Identity.Successor, unless it is set.
func (d *Dir) MarkRemoved() (err error) {
	if d.id.Successor != "" {
		return nil
	}
	if d.id.Successor, err = newInstance(); err != nil {
		return err
	}
	return d.write()
}

// Bind stores the identity under which a cluster has admitted JoinInstance. The caller must then close the
// directory. The next Open deletes its logs and state.
func (d *Dir) Bind(id Identity) error {
	id.Joining = true
	return d.become(Config{}, id, d.id.JoinInstance())
}
