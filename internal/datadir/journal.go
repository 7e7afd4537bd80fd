package datadir

// MarkJournal durably sets Identity.Journal, unless it is set. It may be called concurrently, after Finish.
func (d *Dir) MarkJournal() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.id.Journal {
		return nil
	}
	before := d.id
	d.id.Journal = true
	err := d.write()
	if err != nil {
		d.id = before // the next call must write again
	}
	return err
}
