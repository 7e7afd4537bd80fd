package io.latchkey;

import java.util.Objects;
import java.util.concurrent.CompletableFuture;

/**
 * A future that aborts its operation if the application completes it. The abort precedes the application's
 * continuations, because they may block. Derived futures are plain ones, and abort nothing.
 */
final class AbortingFuture<T> extends CompletableFuture<T> {
    private final Runnable abort;
    /** Keeps the abort's failure from overtaking the application's own result. */
    private volatile boolean abandoned;

    /** The abort must not block, and must have no effect once the operation has finished. */
    AbortingFuture(Runnable abort) {
        this.abort = abort;
        whenComplete((value, failure) -> abort.run()); // completeAsync and the obtrude methods bypass the overrides
    }

    @Override
    public boolean cancel(boolean interrupt) {
        abandon();
        return super.cancel(interrupt);
    }

    @Override
    public boolean complete(T value) {
        abandon();
        return super.complete(value);
    }

    @Override
    public boolean completeExceptionally(Throwable failure) {
        Objects.requireNonNull(failure, "failure");
        abandon();
        return super.completeExceptionally(failure);
    }

    /** Reports whether the future still waits for the operation's result. */
    boolean isPending() {
        return !abandoned && !isDone();
    }

    /** Passes on the operation's result, and returns false if it is too late. The failure is null after a success. */
    boolean deliver(T value, Throwable failure) {
        return isPending() && (failure == null ? super.complete(value) : super.completeExceptionally(failure));
    }

    private void abandon() {
        abandoned = true;
        abort.run();
    }
}
