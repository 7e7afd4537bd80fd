package config

import (
	"errors"
	"fmt"
)

const (
	// defaultMinMembers is the smallest cluster that tolerates a failure.
	defaultMinMembers = 3
	// deadElections is the shortest --remove-dead-members-after, in election timeouts.
	deadElections = 10
	// maxAutoName is the longest name that a cluster admits automatically, in bytes.
	maxAutoName = 255
)

// checkAutopilot checks the settings for automatic joining and removal.
func (c *Config) checkAutopilot() error {
	if least := deadElections * c.ElectionTimeout; c.RemoveDeadAfter != 0 && c.RemoveDeadAfter < least {
		return fmt.Errorf("--remove-dead-members-after must be 0, or at least %d election timeouts (%v)", deadElections, least)
	}
	switch {
	case c.ClusterState != AutoCluster && c.AutoRepair:
		return errors.New("--auto-repair requires --initial-cluster-state=auto")
	case c.ClusterState != AutoCluster:
	case PublicToken(c.ClusterToken) && !c.CertifiesPeers():
		return errors.New("--initial-cluster-state=auto lets any node that knows the token join, and this token is public; " +
			"set a secret --initial-cluster-token, or use https peer URLs with --peer-trusted-ca-file")
	case c.Name == "" || len(c.Name) > maxAutoName:
		return fmt.Errorf("--initial-cluster-state=auto requires a --name of 1 to %d bytes", maxAutoName)
	}
	return nil
}
