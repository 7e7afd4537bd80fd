// Package contract tests that every client and latchkey lock keep the promises of docs/develop/client-contract.md. Each scenario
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
// Mode "elect" is like "lead" with a background election. The command "ask" prints "token TOKEN", which is 0 on a waiting candidate,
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
//	ca=PATH             connect with TLS, and trust this CA
//	hold_at_most_ms=N   print "lost hold_limit" if this bound ends the hold
//	hold_at_least_ms=N
//	listener=print      print the listener's events
//	listener=throw      also throw after each
//	listener=block      block in the listener forever
//
// A listener prints "event renewal_failed", "event failover ENDPOINT", or "event KIND NAME MILLISECONDS" for the
// kinds acquired, acquire_failed, released and lost. A loss ends with its cause: expired, taken or hold_limit.
//
// # Ending a hold
//
// The modes "work" and "service" hold NAME in the way that the option form selects:
//
//	form=block    in a block that the client sees: Do, a with statement, or withLockAsync
//	form=grant    as a grant that the worker releases itself
//	form=lead     in the function of the leader helper
//	form=elect    from a candidate's first callback until its second returns; only in mode "work"
//	form=orphan   on a thread that drops the grant and ends, followed by a garbage collection; only in mode "work"
//
// Mode "work" prints "acquired TOKEN", and "stopping" when the client tells it to stop. It ignores that signal, and works
// until the command "release". It then leaves the block or releases the grant, and prints "done" whatever the result.
// The command "close" closes the client on a new thread, and "close_inside" on the thread of the work. Both print "closed"
// when the call returns, or "close_failed" after an error. With form=elect, "step_down" steps down on a new thread.
// The options listener and hold_at_most_ms apply.
//
// Mode "service" repeats one piece of work on a worker thread, each time under a new hold. The work appends the line "begin"
// to the file journal=PATH, prints "working", sleeps for work_ms despite any signal to stop, and appends "end". SIGTERM
// closes the client: in a signal handler, a shutdown hook or the main goroutine. The process exits after the worker thread.
//
// Mode "claim" prints nothing at "start". At each command "try", it tries NAME once with hold_at_least_ms, and gives up after
// wait_ms of an outage. It prints "ran TOKEN" after the release, "skipped" if the lock is busy, or "error TEXT".
//
// Mode "nested" holds NAME in a block, prints "ran", and tries the busy lock also=NAME2 in an inner block. It prints
// "not_acquired TEXT" if the outer block's error says that its work has not run, and otherwise "error TEXT".
//
// Mode "reuse" prints nothing at "start". At each command "lock SUFFIX", it enters a block under NAME with that suffix, and
// prints "acquired TOKEN". At "release" it leaves the block, and prints "released", or "error TEXT" after a failure or a loss.
//
// # The command's worker
//
// It runs shell scripts under latchkey lock, in the modes "lock", "work", "service" and "claim". "cancel" sends SIGTERM.
//
// # The TypeScript worker
//
// Its client has only blocks, so "cancel" and SIGTERM abort the caller's signal, and "lost" is followed by the reason. In the modes
// "lock" and "lead", the command "block MS" blocks the event loop, and then prints "unblocked held" or "unblocked lost" without
// yielding. "finish MS" blocks, returns from the function, and prints "result ok" or "result REASON".
// "fill_pool" occupies a thread of libuv's pool by reading the FIFO fifo=PATH, and prints "filled".
//
// # Counting work
//
// The scenarios "round_trips", "fleet_*" and "burst" run behind a proxy that counts calls, streams and dials. It can delay responses,
// pause nodes, and model a server with one FIFO queue. Run them with -v to see the counts.
//
// The modes of the last two run until the worker is killed. Client number I keeps the lock NAME/hold-I, and prints
// "acquired TOKEN" and "lost" for it.
//
// Mode "fleet" takes the options clients=N, period_ms=N and credentials=PATH. Each client has its own connections.
// Once per period it acquires and releases NAME/cycle-I, and prints "cycled I" or "error TEXT". The clients' starts
// are spread evenly over a quarter of the TTL, and their cycles over the period.
//
// Mode "burst" has one client, and takes the options locks=N and burst_ttl_ms=N. On the command "burst" it tries
// that many free locks at once with a timeout of 10 s, releases each on its grant, and prints "granted COUNT".
package contract
