package config

import (
	"errors"
	"fmt"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
)

// readZone sets the zone from --zone-file.
func (c *Config) readZone() error {
	if c.zoneFile == "" {
		return nil
	}
	if c.Zone != "" {
		return errors.New("--zone and --zone-file are mutually exclusive")
	}
	content, err := bounded.ReadText(c.zoneFile, bounded.Settings)
	if err != nil {
		return fmt.Errorf("read --zone-file: %w", err)
	}
	c.Zone = strings.TrimSpace(content)
	return nil
}
