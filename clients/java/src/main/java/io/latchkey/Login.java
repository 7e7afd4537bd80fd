package io.latchkey;

import java.io.IOException;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;

/** Logs a client in as rarely as possible, because each login costs a bcrypt hash. It is used on the loop. */
final class Login {
    /** A call that hangs must neither prevent the next one nor cost a thread for each retry. */
    private static final int MAX_CALLS = 4;

    /** Whether a rejected login can succeed later with other credentials. */
    final boolean rotates;
    /** Null before the first login. All nodes accept it. */
    String token;

    private final Callable<Credentials> callback;
    private final long timeout;
    private int calls;
    /** The result of the first open login to end. */
    private CompletableFuture<Response> shared = CompletableFuture.completedFuture(null);
    /** The backoff while a login has no response, as its path may be dead. */
    private long interval;
    private long repeatAt;
    /** The backoff after a failure. */
    private long pause = Pacing.FIRST_PAUSE;
    private long retryAt;

    interface Sender {
        CompletableFuture<Response> send(Request request, Signal abort);
    }

    Login(Callable<Credentials> callback, boolean rotates, long timeout) {
        this.callback = callback;
        this.rotates = rotates;
        this.timeout = timeout;
    }

    /** Returns a login that the attempts at all endpoints share, and that outlives them. */
    CompletableFuture<Response> share(Sender sender, Signal closed) {
        long now = Clock.now();
        if (shared.isDone()) {
            shared = new CompletableFuture<>();
            interval = Clock.SECOND;
        } else if (now < repeatAt) {
            return shared;
        }
        repeatAt = Math.max(now, retryAt) + Pacing.earlier(interval);
        interval = Math.min(2 * interval, Pacing.MAX_PATIENCE);
        CompletableFuture<Response> result = shared;
        Loop.pause(retryAt - now).thenCompose(unused -> logIn(sender, closed)).handle(
                (response, e) -> e == null ? result.complete(response) : result.completeExceptionally(e));
        return result;
    }

    private CompletableFuture<Response> logIn(Sender sender, Signal closed) {
        closed.check();
        Signal abort = new Signal();
        Runnable stop = () -> abort.fire(() -> new LatchkeyException("the login timed out"));
        Future<?> timer = Loop.after(timeout, stop);
        closed.add(stop);
        return credentials(abort).thenCompose(user -> sender.send(Request.login(user.user(), user.password()), abort))
                .whenComplete((response, failure) -> {
                    timer.cancel(false);
                    closed.remove(stop);
                    if (failure == null && !response.wrongPassword()) {
                        // The login fails in another way if authentication has been disabled.
                        token = response.status() == 200 ? response.body().path("token").textValue() : null;
                        pause = Pacing.FIRST_PAUSE;
                    } else {
                        retryAt = Clock.now() + Pacing.earlier(pause);
                        pause = Math.min(2 * pause, Pacing.MAX_PAUSE);
                    }
                });
    }

    /** The signal interrupts the callback. */
    private CompletableFuture<Credentials> credentials(Signal abort) {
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
