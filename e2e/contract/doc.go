// Package contract tests that every client keeps the promises of docs/client-contract.md. Each scenario
// drives a small worker program through real nodes and injected faults, both directly and behind nginx.
//
//	go test -tags integration,clients ./e2e/contract -run 'TestContract/python/direct/outage'
//
// A worker uses its client's public API with default settings:
//
//	worker MODE HOST:PORT[,HOST:PORT...] NAME TTL_SECONDS ID
//
// It prints one line per event and reads one command per line. It prints "ready" and then waits for "start".
//
// In mode "lock" it acquires NAME with the client ID ID, and prints "acquired TOKEN", or "error TEXT". It
// prints "lost" on the loss notice, and "done" after it has left the block. In mode "lead" it runs the leader
// helper with the value ID. It prints "leading TOKEN" when the function starts, "stopped" on its
// cancellation signal, and "done" when the helper has returned.
//
// The command "release" leaves the block or function normally, and "throw" by an exception. "cancel"
// cancels the work, and "close" closes the client from another thread. After "done" the worker keeps its
// client open until its input ends, so that a leaked renewal shows.
package contract
