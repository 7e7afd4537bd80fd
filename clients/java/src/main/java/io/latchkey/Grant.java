package io.latchkey;

import io.latchkey.LockLostException.Reason;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * A held lock, a set of locks, or a term as leader. The client renews it until it is closed or lost.
 *
 * <p>A grant is thread-safe, and any thread can close it.
 */
public final class Grant implements AutoCloseable {
    /** The time that a holder gets to stop after its longest hold, before the client releases the lock. */
    private static final long STOP_TIME = 500 * Clock.MILLISECOND;

    private final Session session;
    private final Map<String, Long> tokens;

    /** Guards the fields below. It is private, so that an application that locks the grant delays no loss notice. */
    private final Object mutex = new Object();
    private final List<Runnable> callbacks = new ArrayList<>();
    private final Set<Thread> toInterrupt = new HashSet<>();
    private final Set<Thread> interrupted = new HashSet<>();
    /** Null until a loss. */
    private volatile LockLostException loss;
    private volatile boolean closed;

    private Grant(Session session, Map<String, Long> tokens) {
        this.session = session;
        this.tokens = tokens;
    }

    /** Turns a waiter, which has waited since {@code requested}, into a holder. */
    static CompletableFuture<Grant> of(Session session, Map<String, Long> tokens, LockOptions.Bounds bounds,
            long requested) {
        return session.hold(bounds, requested).thenApply(unused -> {
            Grant grant = new Grant(session, tokens);
            session.evicted.add(grant::isHeld); // on the closing thread, so that the notice precedes the release
            session.ended.add(() -> {
                if (!grant.closed && grant.loss == null) {
                    Threads.NOTICES.execute(grant::isHeld);
                }
            });
            return grant;
        });
    }

    /**
     * Returns the fencing token. Send it with each write, so that the resource can reject a stale holder.
     *
     * @throws IllegalStateException if the grant has several locks
     */
    public long token() {
        if (tokens.size() > 1) {
            throw new IllegalStateException("the grant has several locks; call token(name)");
        }
        return tokens.values().iterator().next();
    }

    /**
     * Returns the fencing token of one of the grant's locks.
     *
     * @throws IllegalArgumentException if the grant has no such lock
     */
    public long token(String name) {
        Long token = tokens.get(Objects.requireNonNull(name, "name"));
        if (token == null) {
            throw new IllegalArgumentException("the grant has no lock \"" + name + "\", only " + tokens.keySet());
        }
        return token;
    }

    /** Returns false, permanently, once the grant is closed or may be lost. It makes no request. */
    public boolean isHeld() {
        // This also records and announces a loss, so that no caller depends on a timer.
        boolean ended = session.checkExpiry();
        if (session.evicted.fired()) {
            lose(session.evicted.exception());
        } else if (ended) {
            lose(session.ended.exception());
        }
        synchronized (mutex) {
            return !closed && loss == null;
        }
    }

    /**
     * Verifies that the grant is held. It makes no request.
     *
     * @throws LockLostException if {@link #isHeld} is false
     */
    public void check() {
        if (!isHeld()) {
            throw loss == null ? session.lost(Reason.RELEASED, "it was released") : LockLostException.from(loss);
        }
    }

    /** Returns the time for which the lease and the longest hold are sure to last, or zero if it is not held. */
    public Duration remaining() {
        return isHeld() ? Duration.ofNanos(session.remaining()) : Duration.ZERO;
    }

    /**
     * Runs a callback once if the grant is lost, or now if it already is. Closing a held grant is not a loss.
     * Each callback runs on a thread of its own, and may block.
     */
    public void onLoss(Runnable callback) {
        Objects.requireNonNull(callback, "callback");
        synchronized (mutex) {
            if (loss != null) {
                Threads.CALLBACKS.execute(callback);
            } else if (!closed) {
                callbacks.add(callback);
            }
        }
    }

    /**
     * Interrupts the calling thread if the grant is lost, or now if it already is. No interrupt arrives after
     * {@link #close}. If the thread closes the grant after this interrupt, that clears its interrupt flag.
     */
    public void interruptOnLoss() {
        synchronized (mutex) {
            if (!closed && toInterrupt.add(Thread.currentThread()) && loss != null) {
                interrupt(Thread.currentThread());
            }
        }
    }

    /**
     * Releases the grant, also on an interrupted thread. Later calls do nothing. If the cluster cannot be reached
     * within the request timeout, the release continues in the background until the lease ends. On an old cluster,
     * it first waits for the remainder of {@link LockOptions#holdAtLeast}.
     *
     * @throws LockLostException if the grant was lost, so the work under it may not have been exclusive
     */
    @Override
    public void close() {
        if (startClose()) {
            session.closeAndWait(Clock.FOREVER);
        }
    }

    /** Like {@link #close}, but does not block. Cancelling the future does not stop the release. */
    public CompletableFuture<Void> closeAsync() {
        try {
            return startClose() ? new Call<>(new Signal(), abort -> session.close(Clock.FOREVER)).future()
                    : CompletableFuture.completedFuture(null);
        } catch (LockLostException e) {
            return CompletableFuture.failedFuture(e);
        }
    }

    @Override
    public String toString() {
        return "Grant" + tokens;
    }

    /** Tells the holder to stop, as a loss does, but leaves the renewals running. */
    void cancel(String reason) {
        lose(session.lost(Reason.RELEASED, reason));
    }

    /** Ends the lease of a lost grant, which may still block the lock. A later {@link #close} still throws. */
    void revokeLost() {
        session.closeAndWait(Session.CLEANUP_WAIT);
    }

    /** Like {@link #isHeld}, but it announces no loss, and so never blocks. */
    boolean isLeased() {
        return !closed && loss == null && !session.evicted.fired() && session.remaining() > 0;
    }

    boolean wasLost() {
        isHeld();
        synchronized (mutex) {
            return loss != null;
        }
    }

    /** Passes the grant to the application. If it is already lost, this releases it and throws. */
    Grant receive() {
        session.receive(); // before the check, so that a concurrent close cannot lift a holder's minimum
        if (!isHeld()) {
            abandon();
            check();
        }
        return this;
    }

    /** Releases a grant that the application has not received. */
    void abandon() {
        closed = true;
        session.abandon();
    }

    /** Starts the release, and returns false if an earlier call has. */
    private boolean startClose() {
        isHeld();
        synchronized (mutex) {
            if (closed) {
                return false;
            }
            closed = true;
            callbacks.clear();
            if (interrupted.contains(Thread.currentThread())) {
                Thread.interrupted();
            }
        }
        session.close();
        if (loss != null) { // waiting for an unreachable cluster would only delay the exception
            throw LockLostException.from(loss);
        }
        return true;
    }

    private void lose(LatchkeyException cause) {
        synchronized (mutex) {
            if (closed || loss != null) {
                return;
            }
            loss = LockLostException.from(cause);
            boolean release = loss.holdLimitReached();
            AtomicInteger pending = new AtomicInteger(callbacks.size() + 1);
            Runnable told = () -> {
                if (pending.decrementAndGet() == 0 && release) {
                    Threads.onTimer(STOP_TIME, session::close);
                }
            };
            callbacks.forEach(callback -> Threads.CALLBACKS.execute(() -> {
                told.run();
                callback.run();
            }));
            callbacks.clear();
            toInterrupt.forEach(this::interrupt);
            told.run();
        }
    }

    private void interrupt(Thread thread) {
        if (!thread.isInterrupted()) { // close must not clear somebody else's interrupt
            interrupted.add(thread);
            thread.interrupt();
        }
    }
}
