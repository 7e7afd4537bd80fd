// Package auth implements etcd's users, roles, permissions, passwords and tokens.
//
//	State      an immutable set of users and roles; Apply returns the next one
//	Identity   the sender of a request, from a token or certificate
//	Tokens     issues and verifies simple tokens or JWTs
//
// State is replicated in the system shard, so Apply is deterministic and receives passwords
// only as hashes. The rules and their order match etcd's, because clients observe them.
//
// This package is not a public API.
package auth
