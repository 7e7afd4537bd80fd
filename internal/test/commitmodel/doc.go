// Package commitmodel model-checks the cross-shard transaction protocol. It contains only
// tests.
//
// # State
//
// There are three shards with two keys each. A shard has replicated state (revision, auth
// epoch barrier, key locks, tombstones, low-water marks) and leader state (in-flight commands
// and the queue of waiters). The oracle is a counter. Coordinators run on nodes that can
// restart. Messages are delivered in any order. Each key records its latest version and the
// highest revision at which anyone may have observed it.
//
// A log is modeled only as the order in which entries apply. Only the leader sees an
// unapplied entry, and it tracks that entry's revision. After a leader change, each entry
// applies before the new Begin or never, so a leader change is one step. Messages survive it
// and reach the new leader late. A lagging replica equals an earlier state of its shard; the
// rules viewAfterPromise and finishApplied cover the cases in which that matters.
//
// # Actions
//
// Clients run cross-shard transactions, single-shard commands and linearizable reads. A
// permission can be revoked and a lease can expire. Each kind of fault has a budget: node
// restarts, leader changes, lost and duplicated messages, spurious timeouts, false suspicion
// of a coordinator, and a snapshot that skips an outcome.
//
// # Properties
//
//   - Atomicity: a transaction commits at most once, with every participant locked, and each
//     participant unlocks only by applying its share.
//   - Isolation: a transaction reads the latest versions below its revision, and no version
//     is inserted at a revision at which its key may have been observed.
//   - Responses: no client is told a wrong outcome.
//   - Permissions: nothing commits after an acknowledged revocation of its permission.
//   - Leases: a renewed lease does not expire.
//   - Liveness: every run terminates, with a response for each surviving client and no
//     remaining lock, waiter or outcome.
//
// The search is breadth-first over canonicalized states, so counterexamples are minimal.
// TestSpaces explores small state spaces and, with the soak tag, large ones that take
// gigabytes. TestRules disables each rule in turn and must find a counterexample, which -v
// prints. TestWalks samples a larger scenario at random.
//
// # Not modeled
//
// Values, ranges, compaction, hashes, store snapshots, and the protocols that allocate and
// close revisions. The model is limited to six attempt IDs and three attempts per transaction.
package commitmodel
