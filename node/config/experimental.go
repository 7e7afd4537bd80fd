package config

import (
	"slices"
	"strings"
)

const experimentalPrefix = "experimental-"

// graduated are the options that earlier releases of etcd spell with experimentalPrefix.
var graduated = []string{
	"backend-bbolt-freelist-type", "bootstrap-defrag-threshold-megabytes", "compact-hash-check-time", "compaction-batch-limit",
	"compaction-sleep-interval", "corrupt-check-time", "distributed-tracing-address", "distributed-tracing-instance-id",
	"distributed-tracing-sampling-rate", "distributed-tracing-service-name", "downgrade-check-time", "enable-distributed-tracing",
	"max-learners", "memory-mlock", "peer-skip-client-san-verification", "snapshot-catchup-entries", "warning-apply-duration",
	"warning-unary-request-duration", "watch-progress-notify-interval",
}

// currentName returns the option's name for a name that may be an experimental spelling.
func currentName(name string) string {
	if rest, ok := strings.CutPrefix(name, experimentalPrefix); ok && slices.Contains(graduated, rest) {
		return rest
	}
	return name
}

// currentKey is currentName for a key of the file. etcd 3.5 and 3.6 spell one experimental key unlike its flag.
func currentKey(key string) string {
	if key == "experimental-snapshot-catch-up-entries" {
		return "snapshot-catchup-entries"
	}
	return currentName(key)
}

// variable returns the variable with a prefix that sets an option in env, or "". The current spelling wins.
func (o *option) variable(prefix string, env map[string]string) string {
	for _, name := range []string{o.name, experimentalPrefix + o.name} {
		if variable := envName(prefix, name); env[variable] != "" && currentName(name) == o.name && asVariable(o) != "" {
			return variable
		}
	}
	return ""
}

// experimentalOptions are the flags of etcd 3.5 that became feature gates or were removed.
func (c *Config) experimentalOptions() []option {
	const fixed = "the feature is not configurable in Latchkey"
	return []option{
		{name: "experimental-initial-corrupt-check", value: toggle(&c.InitialCorruptCheck), help: "Turn on the feature InitialCorruptCheck, unless --feature-gates sets it"},
		{name: "experimental-compact-hash-check-enabled", value: toggle(&c.CompactHashCheck), help: "Turn on the feature CompactHashCheck, unless --feature-gates sets it"},
		{name: "experimental-enable-lease-checkpoint", value: unreadToggle(false), idle: fixed},
		{name: "experimental-enable-lease-checkpoint-persist", value: unreadToggle(false), idle: fixed},
		{name: "experimental-stop-grpc-service-on-defrag", value: unreadToggle(false), idle: fixed},
		{name: "experimental-txn-mode-write-with-shared-buffer", value: unreadToggle(true), idle: fixed},
		{name: "experimental-enable-v2v3", value: unreadText(""), idle: "the v2 API is not supported"},
	}
}
