package node

import "math"

// measureFreeSpace exports the free space of the data volume.
func (n *Node) measureFreeSpace() {
	n.metrics.registry.MustRegister(ownGauge("disk_free_bytes", "Free space of the data volume, or NaN if it is unknown.", func() float64 {
		usage, err := n.space.Usage()
		if err != nil || usage.TotalBytes == 0 {
			return math.NaN()
		}
		return float64(usage.AvailBytes)
	}))
}
