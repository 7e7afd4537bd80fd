package io.latchkey;

import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Function;

/** Logs a client in as rarely as possible, because each login costs a bcrypt hash. It is used on the loop. */
final class Login {
    /** How long a login waits for the callback if it has other credentials to try. */
    private static final long CALLBACK_PATIENCE = 250 * Clock.MILLISECOND;

    /** Whether a rejected login can succeed later with other credentials. */
    final boolean rotates;
    /** Null before the first login. All nodes accept it. */
    String token;
    /** Whether any login has succeeded. */
    volatile boolean worked;

    private final Function<Signal, CompletableFuture<Credentials>> source;
    private final long timeout;
    /** The newest credentials that the server has not rejected, or null. */
    private Credentials standIn;
    /** The result of the first open login to end. */
    private CompletableFuture<Response> shared = CompletableFuture.completedFuture(null);
    /** The cluster that those logins are for, or null. */
    private String sharedCluster;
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
        source = rotates ? new CredentialsCallback(callback, timeout)::call
                : closed -> Loop.offload(Runnable::run, callback);
        this.rotates = rotates;
        this.timeout = timeout;
    }

    /** Returns a login that the attempts at all endpoints of a cluster share, and that outlives them. */
    CompletableFuture<Response> share(Sender sender, String cluster, Signal closed) {
        long now = Clock.now();
        if (shared.isDone() || !Objects.equals(cluster, sharedCluster)) {
            shared = new CompletableFuture<>();
            sharedCluster = cluster;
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
        return choose(source.apply(closed), user -> send(sender, user, abort))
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

    /** Logs in with the callback's result. If that fails or is slow, it tries the stand-in first. */
    private CompletableFuture<Response> choose(CompletableFuture<Credentials> fresh,
            Function<Credentials, CompletableFuture<Response>> send) {
        return fresh.<Void>handle((user, e) -> null).applyToEither(Loop.pause(CALLBACK_PATIENCE), unused -> standIn)
                .thenCompose(old -> {
                    if (old == null || fresh.isDone() && !fresh.isCompletedExceptionally()) {
                        return fresh.thenCompose(send);
                    }
                    return send.apply(old).thenCompose(response -> {
                        if (response.wrongPassword()) {
                            return fresh.thenCompose(send);
                        }
                        // A callback that is always slow must still be able to change the user.
                        fresh.thenAccept(late -> standIn = standIn == old ? late : standIn);
                        return CompletableFuture.completedFuture(response);
                    });
                });
    }

    private CompletableFuture<Response> send(Sender sender, Credentials user, Signal abort) {
        return sender.send(Request.login(user.user(), user.password()), abort).thenApply(response -> {
            if (response.status() == 200) {
                worked = true;
                standIn = user;
            } else if (response.wrongPassword() && user.equals(standIn)) {
                standIn = null;
            }
            return response;
        });
    }
}
