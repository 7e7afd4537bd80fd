// Package contract tests that every client keeps the promises of docs/develop/client-contract.md. Each scenario
// drives a small worker program through real nodes and injected faults, both directly and behind nginx.
//
//	go test -tags integration,clients ./e2e/contract -run 'TestContract/python/direct/outage'
//
// A worker uses its client's public API with default settings:
//
//	worker MODE HOST:PORT[,HOST:PORT...] NAME TTL_SECONDS ID [OPTION=VALUE...]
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
// client open until its input ends, so that a leaked renewal shows. "exit" leaves the block, closes the
// client and ends the process.
//
// Mode "elect" is like "lead" with a background election. The command "ask" prints "token TOKEN", which is 0 on a standby,
// and "step_down" steps down.
//
// Mode "schedule" try-locks NAME at each multiple of period_ms, on a clock that is skew_ms ahead, with hold_at_least_ms.
// If the grant is at most late_ms late, it prints "ran TICK TOKEN".
//
// These options apply to mode "lock", and credentials and listener also to the elections:
//
//	wait_ms=N           print "timeout" if the lock is not acquired in time
//	also=NAME2          acquire both names in one call
//	attempts=N          acquire again after a timeout, N times in all
//	credentials=PATH    log in through a callback that reads USER:PASSWORD from the file
//	hold_at_most_ms=N   print "lost hold_limit" if this bound ends the hold
//	hold_at_least_ms=N
//	listener=print      print the listener's events
//	listener=throw      also throw after each
//	listener=block      block in the listener forever
//
// A listener prints "event renewal_failed", "event failover ENDPOINT", or "event KIND NAME MILLISECONDS" for the
// kinds acquired, acquire_failed, released and lost. A loss ends with its cause: expired, taken or hold_limit.
//
// # Counting work
//
// The scenarios "fleet_*" and "burst" run behind a proxy that counts calls, streams and dials. It can delay responses,
// pause nodes, and model a server with one FIFO queue. Run them with -v to see the counts.
//
// Their two modes run until the worker is killed. Client number I keeps the lock NAME/hold-I, and prints
// "acquired TOKEN" and "lost" for it.
//
// Mode "fleet" takes the options clients=N, period_ms=N and credentials=PATH. Each client has its own connections.
// Once per period it acquires and releases NAME/cycle-I, and prints "cycled I" or "error TEXT". The clients' starts
// are spread evenly over a quarter of the TTL, and their cycles over the period.
//
// Mode "burst" has one client, and takes the options locks=N and burst_ttl_ms=N. On the command "burst" it tries
// that many free locks at once with a timeout of 10 s, releases each on its grant, and prints "granted COUNT".
package contract
