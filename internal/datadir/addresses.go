package datadir

// ClearChecksAddresses durably clears Identity.ChecksAddresses. It must be called before Finish.
func (d *Dir) ClearChecksAddresses() error {
	d.id.ChecksAddresses = false
	return d.write()
}
