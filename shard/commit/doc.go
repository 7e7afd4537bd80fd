// Package commit defines the messages and stored records of cross-shard transactions, which
// use two-phase commit with replicated participants and a replicated decision.
//
//	prepare   on each participant: lock the transaction's keys
//	decide    on the primary shard (the home): commit at this command's revision
//	finish    on the others: apply the changes at that revision and unlock
//	abort     on any participant before the decision: unlock and reject later steps
//
// See docs/design/transactions.md.
//
// This package is not a public API.
package commit
