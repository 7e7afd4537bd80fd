package system

// reportsSpace is the cluster version from which gateways act on the disk space in the nodes' reports.
const reportsSpace = 15

// ReportsSpace reports whether all nodes reject the writes to a shard that is out of space without a NOSPACE alarm.
func (s *State) ReportsSpace() bool { return s.allows(reportsSpace) }
