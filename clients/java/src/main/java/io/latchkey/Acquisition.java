package io.latchkey;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * An asynchronous acquire, from its start until the application receives the grant. Times are in nanoseconds.
 *
 * <p>A timed get does not tell whether its caller has given up or is polling. The future therefore stays incomplete
 * until somebody wants the result. If nobody does in time, the acquire is suspended: it releases the grant or leaves
 * the queue. It starts again if the application returns.
 *
 * <p>Invariant: once a thread or a continuation may have seen the grant, only the application releases it.
 */
final class Acquisition<T> {
    /** How long a grant is kept after a wait was given up. */
    private static final long GRACE = Clock.SECOND;
    /** How long a suspended acquire can start again. */
    private static final long RETENTION = 600 * Clock.SECOND;
    private static final Runnable NOTHING = () -> { };

    private final AcquireFuture<T> root = AcquireFutures.create(this, true);
    private final Supplier<Call<T>> calls;
    private final Function<T, Optional<Grant>> grantOf;
    private final Signal closing;
    private final long ttl;

    // This object's monitor guards the fields below, and those of the futures. No application code runs under it.
    /** Null while the acquire is suspended. */
    private CompletableFuture<T> attempt;
    /** A result with a grant that nobody has asked for yet, or null. */
    private T unclaimed;
    private Optional<Grant> delivered = Optional.empty();
    /** If set, it replaces the root's result. */
    private LockLostException takenBack;
    /** Whether the root is complete, or a thread is about to complete it. */
    private boolean finished;
    private boolean givenUp;
    private long idleSince;
    /** The longest time after which the application has returned. A slow poller would otherwise never succeed. */
    private long longestPause;
    private Runnable deferredTimeout = NOTHING;
    private Future<?> timer = CompletableFuture.completedFuture(null);

    Acquisition(Supplier<Call<T>> calls, Function<T, Optional<Grant>> grantOf, Signal closing, long ttl) {
        this.calls = calls;
        this.grantOf = grantOf;
        this.closing = closing;
        this.ttl = Math.max(ttl, GRACE);
    }

    CompletableFuture<T> start() {
        root.afterCompletion(this::stop); // completeAsync and the obtrude methods bypass the overrides
        resume().run();
        return root;
    }

    synchronized boolean finished() {
        return finished;
    }

    /** Ends the acquire. The caller must complete the root. */
    synchronized void stop() {
        finished = true;
        timer.cancel(false);
        suspend();
    }

    /** Notes that a wait or a derived future has ended without the result. */
    synchronized void giveUp() {
        givenUp = true;
        idleSince = Clock.now();
    }

    /** Holds back a timeout of the root while a grant that came in time is unclaimed, and reports whether it did. */
    synchronized boolean defer(Runnable timeout) {
        if (unclaimed != null) {
            deferredTimeout = timeout;
        }
        return unclaimed != null;
    }

    /** Releases a delivered grant that nobody has seen. The caller must then call {@link #review}. */
    synchronized void takeBack() {
        delivered.ifPresent(grant -> {
            grant.abandon();
            takenBack = grant.endCause();
        });
    }

    synchronized void takeBackIfLost() {
        if (delivered.filter(Grant::isHeld).isEmpty()) {
            takeBack();
        }
    }

    /** Acts on a change of the demand or the time. It can run continuations. */
    void review() {
        decide().run();
    }

    private synchronized Runnable decide() {
        if (finished) {
            return takenBack == null ? NOTHING : () -> root.obtrudeException(takenBack);
        }
        timer.cancel(false);
        long idle = Clock.now() - idleSince;
        boolean wanted = root.wanted();
        if (unclaimed != null && (wanted || !grantOf.apply(unclaimed).orElseThrow().isLeased())) {
            return deliver(unclaimed);
        }
        if (wanted) {
            longestPause = Math.max(longestPause, givenUp || attempt == null ? idle : 0);
            idleSince += idle;
            return attempt == null ? resume() : NOTHING;
        }
        long limit = (givenUp && unclaimed != null ? GRACE : ttl) + 2 * longestPause;
        if (attempt == null && (closing.fired() || idle > limit + RETENTION)) {
            return fail(closing.fired() ? closing.exception()
                    : new LatchkeyException("the acquire was cancelled because nobody waited for its future"));
        }
        if (attempt != null && unclaimed == null && !givenUp) {
            return NOTHING;
        }
        // allOf and similar methods call nothing that a future could override, so only polling finds them.
        long delay = Math.min(Clock.MILLISECOND + idle / 4, Clock.SECOND);
        timer = Threads.onTimer(delay, () -> Threads.RESULTS.execute(this::review));
        if (idle < limit) {
            return NOTHING;
        }
        suspend();
        return deferredTimeout;
    }

    private synchronized Runnable resume() {
        CompletableFuture<T> started = calls.get().future();
        attempt = started;
        return () -> started.whenComplete((value, failure) -> arrived(started, value, failure).run());
    }

    private void suspend() {
        CompletableFuture<T> old = attempt;
        attempt = null;
        if (old != null) {
            old.cancel(false);
        }
        discard(unclaimed);
        unclaimed = null;
    }

    private synchronized Runnable arrived(CompletableFuture<T> from, T value, Throwable failure) {
        if (from != attempt || root.settled()) {
            discard(value);
            return NOTHING;
        }
        if (failure != null) {
            return fail(failure);
        }
        if (grantOf.apply(value).isEmpty()) {
            return deliver(value);
        }
        unclaimed = value;
        idleSince = givenUp ? idleSince : Clock.now();
        return decide();
    }

    private Runnable deliver(T value) {
        unclaimed = null;
        delivered = grantOf.apply(value);
        root.noteReceivers();
        stop();
        return () -> {
            try {
                grantOf.apply(value).ifPresent(Grant::receive);
            } catch (RuntimeException | Error e) {
                root.settle(null, e);
            }
            if (!root.settle(value, null)) {
                discard(value);
            }
        };
    }

    private Runnable fail(Throwable failure) {
        stop();
        return () -> root.settle(null, failure);
    }

    private void discard(T value) {
        Optional.ofNullable(value).flatMap(grantOf).ifPresent(Grant::abandon);
    }
}
