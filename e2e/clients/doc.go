// Package clients tests Latchkey with etcd's clients (Go, etcdctl, Node.js, Python, Patroni,
// Kubernetes workloads) and runs the examples in the documentation.
package clients
