package io.latchkey;

import java.lang.ref.Reference;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;

/**
 * A held lock, a set of locks, or a term as leader. The client renews it until it is closed or lost.
 *
 * <p>A grant is thread-safe, and any thread can close it.
 */
public final class Grant implements AutoCloseable {
    final Session session;
    final GrantState state;

    private final Map<String, Long> tokens;

    private Grant(Session session, Map<String, Long> tokens) {
        this.session = session;
        this.tokens = tokens;
        state = GrantState.of(session);
    }

    /** Turns a waiter, which has waited since {@code requested}, into a holder. */
    static CompletableFuture<Grant> of(Session session, Map<String, Long> tokens, LockOptions.Bounds bounds,
            long requested) {
        return session.hold(bounds, requested).thenApply(unused -> new Grant(session, tokens));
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

    /** Returns false, permanently, once the grant may be lost or it or its client is closed. It makes no request. */
    public boolean isHeld() {
        return state.isHeld();
    }

    /**
     * Verifies that the grant is held. It makes no request.
     *
     * @throws LockLostException if {@link #isHeld} is false
     */
    public void check() {
        state.check();
    }

    /** Returns the time for which the lease and the longest hold are sure to last, or zero if it is not held. */
    public Duration remaining() {
        return isHeld() ? Duration.ofNanos(session.remaining()) : Duration.ZERO;
    }

    /**
     * Runs a callback once if the grant is lost, or now if it already is. Closing the client counts as a loss, but
     * closing a held grant does not. Each callback runs on a thread of its own, and may block.
     */
    public void onLoss(Runnable callback) {
        state.onLoss(Objects.requireNonNull(callback, "callback"));
    }

    /**
     * Interrupts the calling thread if the grant is lost, or now if it already is. No interrupt arrives after
     * {@link #close}. If the thread closes the grant after this interrupt, that clears its interrupt flag.
     * It can thus erase an interrupt from an executor's {@code shutdownNow}, so a worker's loop should also check
     * {@code isShutdown}.
     */
    public void interruptOnLoss() {
        state.interruptOnLoss();
    }

    /**
     * Releases the grant, also on an interrupted thread. Later calls do nothing. If the cluster cannot be reached
     * within the request timeout, the release continues in the background until the lease ends. It first waits for
     * the remainder of a {@link LockOptions#holdAtLeast} that exceeds 365 days.
     *
     * <p>It still releases the lock after {@link LatchkeyClient#close}, and then throws.
     *
     * @throws LockLostException if the grant was lost or its client was closed, so the work under it may be incomplete
     *     or may not have been exclusive
     */
    @Override
    public void close() {
        if (startClose()) {
            if (awaitsRevocation()) {
                session.closeAndWait(Clock.FOREVER);
            }
            throwIfLost();
        }
    }

    /** Like {@link #close}, but does not block. Cancelling the future does not stop the release. */
    public CompletableFuture<Void> closeAsync() {
        if (!startClose()) {
            return CompletableFuture.completedFuture(null);
        }
        if (!awaitsRevocation()) {
            return CompletableFuture.failedFuture(state.loss());
        }
        return new Call<>(new Signal(), abort -> session.close(Clock.FOREVER)).future(unused -> throwIfLost());
    }

    @Override
    public String toString() {
        return "Grant" + tokens;
    }

    /**
     * Ends the lease of a lost grant, which may still block a new acquire. A later {@link #close} still throws.
     * A closed client acquires nothing, and the grant's work may still run, so the lease then stays.
     */
    void revokeLost() {
        if (!session.isEvicted()) {
            session.closeAndWait(Session.CLEANUP_WAIT);
        }
    }

    /** Passes the grant to the application. If it is already lost, this releases it and throws. */
    Grant receive() {
        return receive(null);
    }

    /** Like {@link #receive()}. The owner is the only thread that can release the grant, or null. */
    Grant receive(Thread owner) {
        session.receive(null);
        LeakWatch.start(this, owner);
        return this;
    }

    /** Releases a grant that the application has not received. */
    void abandon() {
        state.abandon();
    }

    /** After a real loss, waiting for an unreachable cluster would only delay the exception. */
    private boolean awaitsRevocation() {
        LockLostException loss = state.loss();
        return loss == null || loss.reason() == LockLostException.Reason.CLOSED;
    }

    private void throwIfLost() {
        LockLostException late = session.lateLoss();
        LockLostException loss = late == null ? state.loss() : late;
        if (loss != null) {
            throw loss;
        }
    }

    private boolean startClose() {
        try {
            return state.startClose();
        } finally {
            Reference.reachabilityFence(this); // a grant that is about to be closed must not look like a leak
        }
    }
}
