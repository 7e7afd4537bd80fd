// Package cases reproduces bugs reported against etcd and other stores.
package cases
