// Package differential compares Latchkey's responses, errors and metrics with those of an
// embedded etcd, and tests migration between the two.
package differential
