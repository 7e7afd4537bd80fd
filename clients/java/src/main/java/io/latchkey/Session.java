package io.latchkey;

import io.latchkey.LockLostException.Reason;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.function.BiConsumer;
import java.util.function.Supplier;

/**
 * The use of a {@link Lease} by one acquire or campaign. Times are in nanoseconds.
 *
 * <p>Closing the session releases its locks. If an attempt of the acquire may still arrive, it also revokes the lease,
 * so that the attempt cannot take a lock again.
 *
 * <p>Invariant: a session passes its lease on only after {@link #ended} has fired, and then sends no further request.
 */
final class Session {
    static final String TAKEN = "it was force-released or deleted";
    /** How long a failed acquire waits for its removal from the queue, which then continues in the background. */
    static final long CLEANUP_WAIT = 250 * Clock.MILLISECOND;

    /** Bounds how late a loss is announced after a system suspend, which timers do not count. */
    private static final long CHECK_INTERVAL = Clock.SECOND;

    final Lease lease;
    /** Whether an earlier call has opened the lease. */
    final boolean reused;
    final String id;
    /** The cluster that opened the session, or null if its node named none. */
    final String cluster;
    final List<String> names;
    final String subject;
    final long ttl;
    final Renewer renewer;
    final Release release;
    final Transport transport;
    /** Fires when the holder has to stop, and at the latest when renewals stop. Its listeners must not block. */
    final Signal stopping = new Signal();
    /** Fires when renewals stop. Its listeners must not block. */
    final Signal ended = new Signal();
    /** Fires when the longest hold has elapsed, even if the holder was told to stop earlier. */
    final Signal limitReached = new Signal();
    /** Fires at the first call of {@link #close()}. */
    final Signal closing = new Signal();
    /** Fires when the release has succeeded or was given up, or an unrevoked lease has expired. */
    final Signal closed = new Signal();
    /** Fires with a loss that only the release has found, or else when the holder stops waiting for the release. */
    final Signal releaseOutcome = new Signal();

    /** The names whose queue entries are known to be gone. */
    private final Set<String> taken = ConcurrentHashMap.newKeySet();
    /** The cause of {@link #ended} after a release. */
    private final Supplier<LatchkeyException> released = () -> lost(Reason.RELEASED, "it was released");
    /** Fires with a loss or with {@link #released}, whichever comes first. */
    private final Signal outcome = new Signal();
    /** A minimum hold applies only if the application has received the grant. */
    private volatile boolean received;
    /** Null unless the application has received the grant in a block. */
    private volatile Block block;
    /** Whether the client has started to close. */
    private volatile boolean evicted;
    /** The ends of the shortest hold, unless the server keeps that, and of the longest. */
    private volatile long keepUntil;
    private volatile long giveUpAt = Long.MAX_VALUE;
    /** The timer of {@link #checkClock}, or null. */
    private volatile Future<?> check;

    /** The subject names the locks or the election in messages. */
    Session(Sessions sessions, List<String> names, String subject, Lease lease, boolean reused) {
        transport = sessions.transport;
        this.subject = subject;
        this.names = names;
        this.lease = lease;
        this.reused = reused;
        id = lease.id();
        cluster = lease.cluster();
        ttl = lease.ttl();
        renewer = new Renewer(this, transport, lease.renewed());
        release = new Release(this, sessions);
        closed.add(() -> {
            releaseOutcome.fire(released);
            if (check != null) {
                check.cancel(false);
            }
        });
        outcome.add(() -> stopping.fire(outcome::exception));
    }

    /** Returns a request that only the session's cluster serves. Every request of the session needs that. */
    Request own(Request request) {
        return request.in(cluster);
    }

    /** Fails unless the client trusts the session's cluster. */
    CompletableFuture<Void> checkCluster() {
        CompletableFuture<Void> checked = transport.clusters.admit(cluster, lease.openedIn());
        if (!checked.isDone()) {
            ended.add(() -> Loop.execute(() -> checked.completeExceptionally(ended.exception())));
        }
        return checked;
    }

    /** Returns the time for which the lease and the longest hold are guaranteed to last. */
    long remaining() {
        return Math.max(0, Math.min(renewer.remaining(), giveUpAt - Clock.now()));
    }

    /** Turns a waiter into a holder. If its renewals are overdue, it first waits for one. */
    CompletableFuture<Void> hold(LockOptions.Bounds bounds, long requested) {
        // The wait may have been long, so the cluster is checked again.
        return checkCluster().thenCompose(unused -> renewer.awaitRenewal(Clock.now())).thenRun(() -> {
            if (checkExpiry()) {
                throw evicted ? LatchkeyException.closed() : ended.exception();
            }
            long since = Clock.now();
            keepUntil = since + bounds.least();
            giveUpAt = since + bounds.most();
            report((listener, name) -> listener.acquired(name, Duration.ofNanos(since - requested)));
            outcome.add(() -> reportEnd(Duration.ofNanos(Clock.now() - since)));
            checkClock();
        });
    }

    /** Passes the grant to a block, or with null to other code. If it is already lost, this releases it and throws. */
    void receive(Block receiver) {
        checkExpiry();
        synchronized (this) { // an eviction finds either a holder, or a grant that the application never gets
            if (!evicted && stopCause() == null) {
                block = receiver;
                received = true;
                return;
            }
        }
        abandon();
        throw evicted ? LatchkeyException.closed().naming(subject) : stopCause();
    }

    /** Returns the block that holds the grant, or null. */
    Block block() {
        return block;
    }

    boolean isEvicted() {
        return evicted;
    }

    /** Tells the holder to stop, and leaves the renewals running. */
    void stop(Reason reason, String detail) {
        stopping.fire(() -> lost(reason, detail));
    }

    /** Returns why the holder has to stop, or null. A loss replaces an earlier request to stop. */
    LatchkeyException stopCause() {
        if (stopping.fired() && !wasLost()) {
            return stopping.exception();
        }
        return outcome.fired() ? outcome.exception() : null;
    }

    boolean wasLost() {
        return outcome.fired() && !outcome.firedWith(released);
    }

    /** Returns the loss that only the release has found, or null. Call it after the wait for the release. */
    LockLostException lateLoss() {
        releaseOutcome.fire(released);
        return releaseOutcome.firedWith(released) ? null : LockLostException.from(releaseOutcome.exception());
    }

    LockLostException lost(Reason reason, String detail) {
        return lost(reason, detail, null);
    }

    LockLostException lost(Reason reason, String detail, String code) {
        return new LockLostException(subject + " is not held: " + detail, code, reason);
    }

    /** Ends the session if its time has run out. A process that was paused calls this before any timer does. */
    boolean checkExpiry() {
        if (remaining() == 0 && !ended.fired()) {
            end(renewer.expiry() >= giveUpAt ? () -> lost(Reason.HOLD_LIMIT, "holdAtMost elapsed") : renewer.expired());
        }
        return ended.fired();
    }

    /** Reports whether the session has a queue entry for a name, as far as the client knows. */
    boolean has(String name) {
        return names.contains(name) && !taken.contains(name);
    }

    /** Reports that one queue entry is gone. The holder may still use the others, so their renewals continue. */
    void lose(String name, LockLostException cause) {
        if (checkExpiry()) {
            return;
        }
        taken.add(name);
        Supplier<LatchkeyException> loss = () -> LockLostException.from(cause);
        if (cause.reason() == Reason.TAKEN && taken.size() < names.size()) {
            outcome.fire(loss);
        } else {
            end(loss);
        }
    }

    /** Stops the renewals, without revoking the lease. */
    void end(Supplier<LatchkeyException> cause) {
        outcome.fire(cause);
        if (ended.fire(cause)) {
            closing.unlessWithin(ttl, () -> closed.fire(released));
        }
    }

    /** After the shortest hold, stops the renewals and releases the locks in the background. It is idempotent. */
    void close() {
        if (!closing.fire(released)) {
            return;
        }
        giveUpAt = Long.MAX_VALUE; // equal bounds must not turn the release into a loss
        long remainder = keepUntil - Clock.now();
        if (remainder > 0 && received) {
            ended.unlessWithin(remainder, () -> end(released));
        } else {
            end(released);
        }
        ended.add(() -> Loop.execute(this::runRelease));
    }

    /** Like close, but ignores the shortest hold, because the application has not received the grant. */
    void abandon() {
        received = false;
        end(released);
        close();
    }

    /** Like close. The future completes with the release, or this long after its start. */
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

    /** Tells the holder that the client closes. Only a lock that the application has not received is released. */
    void evict() {
        synchronized (this) {
            evicted = true;
        }
        if (!received) {
            renewer.failWaiter(LatchkeyException::closed);
            abandon();
            return;
        }
        checkExpiry(); // after a pause, the close is not the cause
        if (stopping.fire(() -> lost(Reason.CLOSED, "the client was closed")) && block == null && !closing.fired()) {
            warnAfterTtl();
        }
    }

    /** Warns once per TTL about a holder that was told to stop, until it releases. */
    void warnAfterTtl() {
        (block == null ? ended : closing).unlessWithin(ttl, () -> {
            Threads.log(Level.WARNING, "the work under " + subject + " was told to stop, but has not returned"
                    + (ended.fired() ? "" : "; the client keeps renewing its lease"), null);
            warnAfterTtl();
        });
    }

    private void runRelease() {
        if (transport.closed.fired()) {
            return; // the transport outlasts every lease
        }
        release.run(received).thenRun(() -> closed.fire(released));
    }

    private void checkClock() {
        LeakWatch.report();
        long untilLimit = giveUpAt - Clock.now();
        long untilDue = checkExpiry() ? untilLimit : remaining();
        if (untilLimit <= 0) {
            limitReached.fire(released);
        } else if (!closed.fired()) {
            // All sessions share one wake-up.
            check = Threads.onTimer(Math.min(untilDue, CHECK_INTERVAL - Clock.now() % CHECK_INTERVAL),
                    this::checkClock);
        }
    }

    private void reportEnd(Duration held) {
        Signal result = !wasLost() && received && release.request != null ? releaseOutcome : outcome;
        result.add(() -> {
            if (result.firedWith(released)) {
                report((listener, name) -> listener.released(name, held));
            } else {
                report((listener, name) -> listener.lost(name, held, LockLostException.from(result.exception())));
            }
        });
    }

    void report(BiConsumer<LatchkeyListener, String> event) {
        transport.report(names, event);
    }
}
