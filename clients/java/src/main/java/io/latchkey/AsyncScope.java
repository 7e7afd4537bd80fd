package io.latchkey;

import java.lang.System.Logger.Level;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;

/**
 * Holds a lock for asynchronous work, as try-with-resources does for a block.
 *
 * <p>Invariant: once the work has started, only the completion of its stage closes the grant.
 */
final class AsyncScope<T> {
    private final Function<? super Grant, ? extends CompletionStage<T>> work;
    private final AbortingFuture<T> result;

    private AsyncScope(CompletableFuture<Grant> acquire, Function<? super Grant, ? extends CompletionStage<T>> work) {
        this.work = work;
        result = new AbortingFuture<>(() -> acquire.cancel(false));
    }

    /** The acquire's grant must not have been passed to the application. */
    static <T> CompletableFuture<T> start(CompletableFuture<Grant> acquire,
            Function<? super Grant, ? extends CompletionStage<T>> work) {
        AsyncScope<T> scope = new AsyncScope<>(acquire, work);
        // The acquire may be complete already, and the work must not run on the caller's thread.
        Threads.RESULTS.execute(() -> acquire.whenComplete(scope::enter));
        return scope.result;
    }

    private void enter(Grant grant, Throwable failure) {
        if (failure != null) {
            result.deliver(null, failure);
        } else if (result.isPending()) {
            runBlock(grant);
        } else {
            grant.abandon();
        }
    }

    private void runBlock(Grant grant) {
        Block block;
        try {
            block = Block.enter(grant);
        } catch (LatchkeyException e) {
            result.deliver(null, e);
            return;
        }
        block.call(() -> run(grant)).whenComplete((value, thrown) -> exit(grant, value,
                NestedCallException.disambiguate(Loop.cause(thrown), grant.session.subject)));
    }

    private CompletionStage<T> run(Grant grant) {
        try {
            return Objects.requireNonNull(work.apply(grant), "work returned null instead of a stage");
        } catch (Throwable e) {
            return CompletableFuture.failedFuture(e);
        }
    }

    private void exit(Grant grant, T value, Throwable thrown) {
        grant.closeAsync().whenComplete((unused, loss) -> {
            if (thrown != null && loss != null) {
                thrown.addSuppressed(loss);
            }
            Throwable failure = thrown == null ? loss : thrown;
            if (!result.deliver(value, failure) && failure != null) {
                Threads.log(Level.WARNING,
                        "the work under " + grant.session.subject + " failed after its caller had given up", failure);
            }
        });
    }
}
