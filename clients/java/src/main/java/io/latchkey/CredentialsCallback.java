package io.latchkey;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;

/** Calls the application's credentials callback, which may hang. It is used on the loop. */
final class CredentialsCallback {
    /** Each call that hangs keeps a thread. Calls count for a limited time, because they may never return. */
    private static final int MAX_CALLS = 4;
    private static final long COUNTED = 4 * Clock.SECOND;

    private final Callable<Credentials> callback;
    private final long timeout;
    /** The start times of the recent calls that have not returned. */
    private final List<Long> calls = new ArrayList<>();

    CredentialsCallback(Callable<Credentials> callback, long timeout) {
        this.callback = callback;
        this.timeout = timeout;
    }

    /** The timeout and the signal interrupt the callback, and fail the result. */
    CompletableFuture<Credentials> call(Signal closed) {
        Long now = Clock.now();
        calls.removeIf(started -> now - started > COUNTED);
        if (calls.size() == MAX_CALLS) {
            return CompletableFuture.failedFuture(new IOException("the credentials callback has not returned"));
        }
        calls.add(now);
        FutureTask<Credentials> task = new FutureTask<>(() -> Objects.requireNonNull(callback.call(), "credentials"));
        CompletableFuture<Credentials> result = Loop.offload(Threads.LOOKUPS::execute, () -> {
            task.run();
            Loop.execute(() -> calls.remove(now));
            try {
                return task.get();
            } catch (ExecutionException e) {
                throw new IOException("the credentials callback failed: " + e.getCause(), e);
            }
        });
        Runnable stop = () -> {
            result.completeExceptionally(new IOException("the credentials callback timed out"));
            Threads.NOTICES.execute(() -> task.cancel(true));
        };
        Future<?> timer = Loop.after(timeout, stop);
        closed.add(stop);
        return result.whenComplete((credentials, failure) -> {
            timer.cancel(false);
            closed.remove(stop);
        });
    }
}
