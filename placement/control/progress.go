package control

// Progress is the state of a reshard.
type Progress struct {
	// Sources and Targets are shard IDs in key order.
	Sources, Targets []uint64
	// CopiedBytes of about TotalBytes have been copied.
	CopiedBytes, TotalBytes int64
	// Throttled says that writes to the sources are slowed down, so that the copy catches up.
	Throttled bool
}
