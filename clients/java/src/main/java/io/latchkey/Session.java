package io.latchkey;

import io.latchkey.LockLostException.Reason;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import java.util.function.Supplier;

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

    /** Bounds how late a loss is announced after a system suspend, which timers do not count. */
    private static final long CHECK_INTERVAL = Clock.SECOND;

    final String id;
    final String subject;
    final long ttl;
    final Renewer renewer;
    /** Fires when renewals stop. Its listeners must not block. */
    final Signal ended = new Signal();
    /** Fires when the client starts to close, before the lease is revoked. */
    final Signal evicted = new Signal();
    /** Fires at the first call of {@link #close()}. */
    final Signal closing = new Signal();
    /** Fires when the revocation has succeeded or was given up. */
    final Signal closed = new Signal();

    private final Transport transport;
    private final List<String> names;
    /** The cause of {@link #ended} after a release. */
    private final Supplier<LatchkeyException> released = () -> lost(Reason.RELEASED, "it was released");
    /** A minimum hold applies only if the application has received the grant. */
    private volatile boolean received;
    /** Whether the server may have started a minimum, even if no grant has arrived. It is used on the loop. */
    private boolean mayHaveMinimum;
    /** If set, it returns the thread that runs a leader's work, or null. The lease must outlast that work. */
    private volatile Supplier<Thread> worker;

    /** The ends of the shortest hold, unless the server keeps that, and of the longest. */
    private volatile long keepUntil;
    private volatile long giveUpAt = Long.MAX_VALUE;

    /** The subject names the locks or the election in messages. */
    Session(Transport transport, List<String> names, String subject, Response opened) {
        this.transport = transport;
        this.subject = subject;
        this.names = names;
        id = opened.require().path("session_id").asText();
        ttl = Math.min(TimeUnit.MILLISECONDS.toNanos(opened.body().path("ttl_ms").asLong()), Clock.FOREVER);
        renewer = new Renewer(this, transport, opened.sent());
    }

    long lease() {
        return Long.parseUnsignedLong(id, 16);
    }

    /** Returns the key of the session's entry in a queue or election. */
    String keyUnder(String name) {
        return name + "/" + Long.toHexString(lease());
    }

    /** Returns the time for which the lease and the longest hold are guaranteed to last. */
    long remaining() {
        return Math.max(0, Math.min(renewer.remaining(), giveUpAt - Clock.now()));
    }

    /** Turns a waiter into a holder. If its renewals are overdue, it first waits for one. */
    CompletableFuture<Void> hold(LockOptions.Bounds bounds, long requested) {
        return renewer.awaitRenewal(Clock.now()).thenRun(() -> {
            if (evicted.fired()) {
                throw LatchkeyException.closed();
            }
            checkExpiry();
            ended.check();
            long since = Clock.now();
            keepUntil = since + bounds.least();
            giveUpAt = since + bounds.most();
            report((listener, name) -> listener.acquired(name, Duration.ofNanos(since - requested)));
            ended.add(() -> reportEnd(Duration.ofNanos(Clock.now() - since)));
            expire();
        });
    }

    void mayHaveMinimum(boolean may) {
        mayHaveMinimum = may;
    }

    void receive() {
        received = true;
    }

    void outlast(Supplier<Thread> thread) {
        worker = thread;
    }

    /** Waits until an evicted leader's work has stopped. It returns false if that work waits for the caller. */
    boolean awaitWork() {
        return worker == null || Resignation.await(closing, () -> worker.get());
    }

    LockLostException lost(Reason reason, String detail) {
        return new LockLostException(subject + " is not held: " + detail, null, reason);
    }

    LockLostException lost(Response gone, String detail) {
        return new LockLostException(subject + " is not held: " + detail, gone.code(),
                gone.sessionGone() ? Reason.EXPIRED : Reason.TAKEN);
    }

    /** Ends the session if its time has run out. A process that was paused calls this before any timer does. */
    boolean checkExpiry() {
        if (remaining() == 0 && !ended.fired()) {
            lose(renewer.expiry() >= giveUpAt ? lost(Reason.HOLD_LIMIT, "holdAtMost elapsed") : renewer.expired());
        }
        return ended.fired();
    }

    /** Stops the renewals. The lease is not revoked before the holder has had time to stop. */
    void lose(LockLostException cause) {
        ended.fire(() -> LockLostException.from(cause));
        if (!closing.fired()) {
            Future<?> timer = Threads.onTimer(ttl, () -> closed.fire(released));
            closed.add(() -> timer.cancel(false));
        }
    }

    /** After the shortest hold, stops the renewals and revokes the lease in the background. It is idempotent. */
    void close() {
        if (!closing.fire(released)) {
            return;
        }
        long remainder = keepUntil - Clock.now();
        if (remainder > 0 && received) {
            giveUpAt = Long.MAX_VALUE; // equal bounds must not turn the release into a loss
            Future<?> timer = Threads.onTimer(remainder, () -> ended.fire(released));
            ended.add(() -> timer.cancel(false));
        } else {
            ended.fire(released);
        }
        ended.add(() -> Loop.execute(this::revoke));
    }

    /** Like close, but ignores the shortest hold, because the application has not received the grant. */
    void abandon() {
        received = false;
        ended.fire(released);
        close();
    }

    /** Like close. The future completes with the revocation, or this long after its start. */
    CompletableFuture<Void> close(long limit) {
        close();
        CompletableFuture<Void> done = new CompletableFuture<>();
        ended.add(() -> {
            Future<?> timer = Loop.after(Math.min(limit, transport.timeout), () -> done.complete(null));
            closed.add(() -> {
                timer.cancel(false);
                Loop.execute(() -> done.complete(null));
            });
        });
        return done;
    }

    /** Like {@link #close(long)}, for a thread of the application, even if that is interrupted. */
    void closeAndWait(long limit) {
        close();
        awaitShortestHold();
        closed.await(Clock.now() + Math.min(limit, transport.timeout));
    }

    void awaitShortestHold() {
        ended.await(keepUntil);
    }

    /** Closes the session because its client closes. A leader closes it itself, after its task has returned. */
    void evict() {
        evicted.fire(() -> lost(Reason.RELEASED, "the client was closed"));
        if (worker == null) {
            renewer.failWaiter(LatchkeyException::closed);
            close();
        } else {
            Resignation.limit(this);
        }
    }

    private void revoke() {
        List<Request> lifts = received || !mayHaveMinimum ? List.of()
                : names.stream().map(this::keyUnder).map(Request::liftMinimum).toList();
        new Revocation(transport, id, subject, lifts, Clock.now() + Math.max(ttl, transport.timeout))
                .run().thenRun(() -> closed.fire(released));
    }

    private void expire() {
        LeakWatch.report();
        if (!checkExpiry()) {
            // All sessions share one wake-up.
            Threads.onTimer(Math.min(remaining(), CHECK_INTERVAL - Clock.now() % CHECK_INTERVAL), this::expire);
        }
    }

    private void reportEnd(Duration held) {
        if (ended.firedWith(released)) {
            report((listener, name) -> listener.released(name, held));
        } else {
            report((listener, name) -> listener.lost(name, held, LockLostException.from(ended.exception())));
        }
    }

    void report(BiConsumer<LatchkeyListener, String> event) {
        transport.report(names, event);
    }
}
