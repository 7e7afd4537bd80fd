// Package config builds a node's Config from flags, the environment or a configuration file.
//
// One table (options.go) lists every setting. Parsing, the help text and
// docs/reference/configuration.md all derive from it. Names and defaults follow etcd's.
//
// A configuration file, if given, replaces flags and the environment. Otherwise a flag takes
// precedence over LATCHKEY_NAME, which takes precedence over ETCD_NAME.
//
// This package is not a public API.
package config
