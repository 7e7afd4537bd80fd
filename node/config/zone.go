package config

import (
	"errors"
	"fmt"
	"os"
	"strings"
)

// readZone sets the zone from --zone-file.
func (c *Config) readZone() error {
	if c.zoneFile == "" {
		return nil
	}
	if c.Zone != "" {
		return errors.New("--zone and --zone-file are mutually exclusive")
	}
	content, err := os.ReadFile(c.zoneFile)
	if err != nil {
		return fmt.Errorf("read --zone-file: %w", err)
	}
	c.Zone = strings.TrimSpace(string(content))
	return nil
}
