package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import java.util.function.Predicate;

/**
 * The lease of one acquire or campaign. Times are in nanoseconds.
 *
 * <p>Closing the session releases its locks. It also makes every delayed or duplicated attempt of the acquire fail,
 * so none can take a lock again.
 */
final class Session {
    static final String TAKEN = "it was force-released, or its lease ended";
    /** How long a failed acquire waits for its removal from the queue, which then continues in the background. */
    static final long CLEANUP_WAIT = 250 * Clock.MILLISECOND;

    /** Leaves 70% of the TTL for an outage and the renewal after it. */
    private static final int RENEWALS_PER_TTL = 4;
    /** Renewals also detect force-releases and frozen nodes, so a long TTL must not make them rare. */
    private static final long MAX_RENEWAL_INTERVAL = 4 * Clock.SECOND;
    /** Bounds how late a loss is announced after a system suspend, which timers do not count. */
    private static final long CHECK_INTERVAL = 500 * Clock.MILLISECOND;

    final String id;
    /** Fires when renewals stop. Its listeners must not block. */
    final Signal ended = new Signal();
    /** Fires when the client starts to close, before the lease is revoked. */
    final Signal evicted = new Signal();
    /** Opens when the revocation has succeeded or was given up. */
    final CountDownLatch closed = new CountDownLatch(1);

    private final Transport transport;
    private final String subject;
    private final long ttl;
    private final long interval;
    private final Consumer<Session> onClosed;
    private final AtomicBoolean closing = new AtomicBoolean();
    private volatile Request renewal;
    /** If set, the only thread that can release the lock. */
    private volatile Thread owner;
    /** If set, a leader's task. The lease must outlast it. */
    private volatile Thread task;

    /** The send time of the last successful renewal. Invariant: it stays once a granted session has run out. */
    private long renewed;
    /** A waiter's lease may run out locally and recover, because nobody relies on it yet. */
    private boolean granted;

    /** The subject names the locks or the election in messages. */
    Session(Transport transport, String subject, Response opened, Consumer<Session> onClosed) {
        this.transport = transport;
        this.subject = subject;
        this.onClosed = onClosed;
        id = opened.require().path("session_id").asText();
        ttl = Math.min(TimeUnit.MILLISECONDS.toNanos(opened.body().path("ttl_ms").asLong()), Clock.FOREVER);
        interval = Math.min(ttl / RENEWALS_PER_TTL, MAX_RENEWAL_INTERVAL);
        renewed = opened.sent();
        renewal = Request.renewSession(id);
    }

    synchronized void start() {
        Threads.after(renewed + interval - Clock.now(), this::renew);
    }

    long lease() {
        return Long.parseUnsignedLong(id, 16);
    }

    /** Returns the key of the session's candidate in an election. */
    String keyUnder(String name) {
        return name + "/" + Long.toHexString(lease());
    }

    /** Returns the time for which the lease is guaranteed to last. 5% of the TTL is reserved for clock drift. */
    synchronized long remaining() {
        return ended.fired() ? 0 : Math.max(0, renewed + ttl - ttl / 20 - Clock.now());
    }

    /** Turns a waiter into a holder. If its renewals are overdue, it first waits for one. */
    void hold() throws InterruptedException {
        synchronized (this) {
            long since = Clock.now();
            while (remaining() < ttl / 3 * 2 && (renewed < since || remaining() == 0)) {
                ended.check();
                if (Clock.now() - since > transport.timeout) {
                    throw transport.unavailable(transport.timeout);
                }
                wait(50);
            }
            granted = true;
        }
        expire();
    }

    void renewWith(Request request) {
        renewal = request;
    }

    void ownedBy(Thread thread) {
        owner = thread;
    }

    void outlast(Thread thread) {
        task = thread;
    }

    /** Repeats a read as often as the renewal, and ends the session if the result fails the test. */
    void probe(Request request, Predicate<JsonNode> held) {
        probe(request, held, interval);
    }

    private void probe(Request request, Predicate<JsonNode> held, long delay) {
        Threads.after(delay, () -> {
            long started = Clock.now();
            try {
                if (!held.test(transport.call(request, ended).require())) {
                    lose(TAKEN);
                }
            } catch (InterruptedException | RuntimeException | OutOfMemoryError e) {
                Threads.LOG.log(Level.DEBUG, () -> "cannot check " + subject + ": " + e);
            }
            if (!ended.fired()) {
                probe(request, held, started + interval - Clock.now());
            }
        });
    }

    LockLostException lost(String reason) {
        return new LockLostException(subject + " is not held: " + reason);
    }

    /** Ends the session if its lease may have expired. A process that was paused calls this before any timer does. */
    boolean checkExpiry() {
        if (remaining() == 0 && !ended.fired()) {
            lose("its lease was not renewed in time; last failure: " + transport.lastFailure());
        }
        return ended.fired();
    }

    /** Stops the renewals. The lease is not revoked before the holder has had time to stop. */
    void lose(String reason) {
        ended.fire(() -> lost(reason));
        if (!closing.get()) {
            Threads.after(ttl, this::forget);
        }
    }

    /** Stops the renewals, and revokes the lease in the background. It is idempotent. */
    void close() {
        ended.fire(() -> lost("it was released"));
        if (!closing.getAndSet(true)) {
            Threads.run(this::revoke);
        }
    }

    /** Like close, but waits for the revocation for at most this long, even if the thread is interrupted. */
    void closeAndWait(long limit) {
        close();
        Threads.awaitUninterruptibly(closed, Clock.now() + Math.min(limit, transport.timeout));
    }

    /** Closes the session because its client closes. A leader closes it itself, after its task has returned. */
    void evict() {
        evicted.fire(LatchkeyException::closed);
        Thread running = task;
        if (running == null || running == Thread.currentThread()) {
            ended.fire(LatchkeyException::closed);
            close();
        }
    }

    /** Retries while the lease may last, because its entries block other clients until then. */
    private void revoke() {
        try {
            transport.call(Request.closeSession(id), transport.closed, Math.max(ttl, transport.timeout)).require();
        } catch (InterruptedException | LatchkeyException e) {
            Threads.LOG.log(Level.WARNING, () -> "cannot release " + subject + "; it ends with its lease: " + e);
        } finally {
            forget();
        }
    }

    private void forget() {
        onClosed.accept(this);
        closed.countDown();
    }

    private void expire() {
        if (!checkExpiry()) {
            Threads.onTimer(Math.min(remaining(), CHECK_INTERVAL), this::expire);
        }
    }

    private void renew() {
        Thread thread = owner;
        if (thread != null && !thread.isAlive() && !ended.fired()) {
            lose("its thread ended without unlocking it");
            close();
        }
        long next;
        try {
            Response response = transport.renew(renewal, ended, ttl);
            if (response.gone()) {
                lose(TAKEN);
                return;
            }
            response.require();
            record(response.sent());
            next = response.sent() + interval;
        } catch (InterruptedException | RuntimeException | OutOfMemoryError e) {
            if (ended.fired() || failWaiter(e)) {
                return;
            }
            // The lease still runs, so only its expiry ends the attempts.
            transport.failed(e);
            next = Clock.now() + Math.min(Transport.MAX_RETRY_PAUSE, ttl / 20);
        }
        Threads.after(next - Clock.now(), this::renew);
    }

    private synchronized void record(long sent) {
        if (!granted || remaining() > 0) {
            renewed = Math.max(renewed, sent);
            notifyAll();
        }
    }

    /** Ends the wait of an acquire whose lease has run out and cannot be renewed. */
    private synchronized boolean failWaiter(Throwable failure) {
        if (!granted && remaining() == 0 && failure instanceof LatchkeyException cause) {
            ended.fire(() -> cause);
        }
        return ended.fired();
    }
}
