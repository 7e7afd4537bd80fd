package config

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/system/preference"
)

const (
	// maxReplicationFactor is far above any useful size of a Raft group.
	maxReplicationFactor = 255
	// maxZone bounds the length of a zone's name in bytes.
	maxZone = 255
)

// checkPlacement checks --preferred-leaders and --zone, and --replication-factor on a node that is about to create a cluster.
func (c *Config) checkPlacement() error {
	if _, err := preference.Parse(c.PreferredLeaders); err != nil {
		return fmt.Errorf("invalid --preferred-leaders: %w", err)
	}
	if len(c.Zone) > maxZone || !utf8.ValidString(c.Zone) || strings.ContainsFunc(c.Zone, unicode.IsControl) {
		return fmt.Errorf("--zone must be UTF-8 text of at most %d bytes, without control characters", maxZone)
	}
	listed := len(c.InitialCluster) // 0 if --initial-cluster is invalid
	if listed > 0 && c.ReplicationFactor > listed && c.ClusterState != ExistingCluster && !datadir.HasNode(c.DataDir) {
		return fmt.Errorf("--replication-factor is %d, but --initial-cluster has only %d; list more nodes or lower the factor",
			c.ReplicationFactor, listed)
	}
	return nil
}
