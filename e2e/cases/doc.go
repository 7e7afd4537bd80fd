// Package cases reproduces bugs reported against etcd and other stores. CASES.md lists them.
package cases
