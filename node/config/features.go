package config

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// The groups of features by which many are switched at once.
const (
	allAlpha = "AllAlpha"
	allBeta  = "AllBeta"
)

// feature is one of etcd's features that can be switched.
type feature struct {
	// on receives the setting. It is nil for a feature that has no effect in Latchkey.
	on *bool
	// normal is the default, and group the feature group that also sets it.
	normal bool
	group  string
}

// features returns etcd's features and one of Latchkey's own, by name, bound to c.
func (c *Config) features() map[string]feature {
	return map[string]feature{
		"InitialCorruptCheck":          {on: &c.InitialCorruptCheck, group: allAlpha},
		"CompactHashCheck":             {on: &c.CompactHashCheck, group: allAlpha},
		"WritesOverShards":             {on: &c.WritesOverShards, normal: true, group: allBeta},
		"StopGRPCServiceOnDefrag":      {group: allAlpha},
		"LeaseCheckpoint":              {group: allAlpha},
		"LeaseCheckpointPersist":       {group: allAlpha},
		"SetMemberLocalAddr":           {group: allAlpha},
		"PriorityRequest":              {group: allAlpha},
		"TxnModeWriteWithSharedBuffer": {normal: true, group: allBeta},
		"FastLeaseKeepAlive":           {normal: true, group: allBeta},
	}
}

// gates is a value that parseGates takes.
func gates(p *string) value {
	return &scalar[string]{p: p, parse: func(s string) (string, error) {
		_, err := parseGates(s)
		return s, err
	}, format: same, k: kindList}
}

// finishFeatures reads --feature-gates. A feature's own setting overrides that of its group.
func (c *Config) finishFeatures() error {
	features := c.features()
	gates, err := parseGates(c.featureGates)
	if err != nil {
		return err
	}
	for name := range gates {
		if _, known := features[name]; !known && name != allAlpha && name != allBeta {
			return fmt.Errorf("invalid value %q for --feature-gates: unknown feature %q", c.featureGates, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(features)) {
		f := features[name]
		if f.on != nil {
			*f.on = *f.on || f.normal // an experimental flag may have turned it on
		}
		on, made := gates[name]
		if !made {
			on, made = gates[f.group]
		}
		switch {
		case !made:
		case f.on != nil:
			*f.on = on
		case on != f.normal:
			c.Warnings = append(c.Warnings, Warning{
				Setting: "--feature-gates", Text: "has no effect: " + name + " is not configurable in Latchkey",
			})
		}
	}
	return nil
}

// parseGates parses name=true,... If a name is repeated, the last value wins.
func parseGates(s string) (map[string]bool, error) {
	gates := make(map[string]bool)
	for gate := range strings.SplitSeq(s, ",") {
		if strings.TrimSpace(gate) == "" {
			continue
		}
		name, value, _ := strings.Cut(gate, "=")
		on, err := strconv.ParseBool(strings.TrimSpace(value))
		if err != nil {
			return nil, fmt.Errorf("must be name=true or name=false, separated by commas, not %q", gate)
		}
		gates[strings.TrimSpace(name)] = on
	}
	return gates, nil
}
