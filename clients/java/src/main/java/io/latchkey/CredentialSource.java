package io.latchkey;

import java.io.IOException;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;

/** Supplies the credentials for each login of a client. It is used on the loop. */
final class CredentialSource {
    /** A call that hangs must neither prevent the next one nor cost a thread for each retry. */
    private static final int MAX_CALLS = 4;

    /** Whether a rejected login can succeed later with other credentials. */
    final boolean rotates;

    private final Callable<Credentials> callback;
    private int calls;

    CredentialSource(Callable<Credentials> callback, boolean rotates) {
        this.callback = callback;
        this.rotates = rotates;
    }

    /** The signal interrupts the callback. */
    CompletableFuture<Credentials> get(Signal abort) {
        if (rotates && calls == MAX_CALLS) {
            return CompletableFuture.failedFuture(new IOException("the credentials callback has not returned"));
        }
        calls++;
        FutureTask<Credentials> task = new FutureTask<>(() -> Objects.requireNonNull(callback.call(), "credentials"));
        abort.add(() -> {
            if (!task.isDone()) {
                Threads.NOTICES.execute(() -> task.cancel(true));
            }
        });
        return Loop.offload(rotates ? Threads.LOOKUPS::execute : Runnable::run, () -> {
            task.run();
            try {
                return task.get();
            } catch (ExecutionException e) {
                throw new IOException("the credentials callback failed: " + e.getCause(), e);
            } catch (CancellationException e) {
                throw new IOException("the credentials callback timed out", e);
            }
        }).whenComplete((credentials, failure) -> calls--);
    }
}
