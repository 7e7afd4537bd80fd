package io.latchkey;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;

/** The concurrent attempts of one request. A subclass decides when to start them. It is used on the loop. */
abstract class Attempts {
    private static final int MAX_IN_FLIGHT = 6;
    private static final long FIRST_PAUSE = 20 * Clock.MILLISECOND;
    private static final long FIRST_REFUSAL_PAUSE = 100 * Clock.MILLISECOND;
    /** With jitter, this stays below the five seconds for which a server keeps a waiter's position. */
    private static final long MAX_REFUSAL_PAUSE = 2 * Clock.SECOND;

    final Transport transport;

    private final Signal abort;
    private final CompletableFuture<Response> result = new CompletableFuture<>();
    /** Oldest first. */
    private final List<Attempt> running = new ArrayList<>();
    private Future<?> timer;
    private boolean woken;
    private long pause = FIRST_PAUSE;
    private long refusalPause = FIRST_REFUSAL_PAUSE;

    /** One exchange. After it has finished, a null response means that it failed. */
    static final class Attempt {
        final int target;
        final Request request;
        final boolean pooled;
        final long started = Clock.now();
        Response response;
        /** Set if the failure was a response. */
        RetryException rejection;
        private final Signal abort = new Signal();

        private Attempt(int target, Request request, boolean pooled) {
            this.target = target;
            this.request = request;
            this.pooled = pooled;
        }

        boolean refused() {
            return rejection != null && rejection.refused;
        }
    }

    Attempts(Transport transport, Signal abort) {
        this.transport = transport;
        this.abort = abort;
    }

    /**
     * Handles an event, and returns the time at which to be called again. An exception fails the request.
     *
     * @param done an attempt that has finished, or null at the start, after {@link #wake} and at the returned time
     */
    abstract long step(Attempt done, long now);

    abstract void cleanUp();

    /** Starts the request. When it ends, the attempts in flight are aborted. */
    CompletableFuture<Response> run() {
        Runnable waker = () -> Loop.execute(this::wake);
        abort.add(waker);
        advance(null);
        return result.whenComplete((response, failure) -> {
            abort.remove(waker);
            cancel(running);
            cleanUp();
        });
    }

    /** Ends the request. {@link #step} returns the value. */
    long finish(Response response) {
        result.complete(response);
        return Long.MAX_VALUE;
    }

    Attempt start(int target, Request request, boolean pooled) {
        if (running.size() == MAX_IN_FLIGHT) {
            // The oldest stays: it is the first to succeed at a slow server, and may hold a queue position.
            abort(running.get(1));
        }
        Attempt attempt = new Attempt(target, request, pooled);
        running.add(attempt);
        // An attempt can fail at once, and step is not reentrant.
        transport.attempt(target, request, pooled, attempt.abort).whenComplete(
                (response, failure) -> Loop.execute(() -> ended(attempt, response, Loop.cause(failure))));
        return attempt;
    }

    void wake() {
        if (!woken) {
            woken = true;
            Loop.execute(() -> {
                woken = false;
                advance(null);
            });
        }
    }

    boolean isEmpty() {
        return running.isEmpty();
    }

    /** Reports whether an acquire has more attempts than its queue position needs. */
    boolean hasSurplus() {
        return !surplus().isEmpty();
    }

    void abortSurplus() {
        cancel(surplus());
    }

    /** Aborts an attempt, unless it has finished. */
    void abort(Attempt attempt) {
        if (running.remove(attempt)) {
            attempt.abort.fire(LatchkeyException::cancelled);
        }
    }

    /** Returns the pause after a failure: exponential backoff with jitter, up to a limit. */
    long backoff(long limit) {
        long current = Math.min(pause, limit);
        pause = current * 2;
        return ThreadLocalRandom.current().nextLong(current / 2, current + 1);
    }

    /** Returns the pause after a refusal, which is at least the delay that the server asks for. */
    long backoff(RetryException refusal) {
        long least = Math.max(refusalPause, refusal.retryAfter);
        refusalPause = Math.min(refusalPause * 2, MAX_REFUSAL_PAUSE);
        return ThreadLocalRandom.current().nextLong(least, least * 3 / 2);
    }

    private void ended(Attempt attempt, Response response, Throwable failure) {
        if (running.remove(attempt)) {
            attempt.response = response;
            if (failure != null) {
                attempt.rejection = failure instanceof RetryException rejection ? rejection : null;
                transport.failed(attempt.target, failure);
            }
            advance(attempt);
        }
    }

    private void advance(Attempt done) {
        if (result.isDone()) {
            return;
        }
        if (timer != null) {
            timer.cancel(false);
        }
        try {
            abort.check();
            long next = step(done, Clock.now());
            if (!result.isDone()) {
                timer = Loop.after(next - Clock.now(), this::wake);
            }
        } catch (RuntimeException | Error e) {
            result.completeExceptionally(e);
        }
    }

    /**
     * Returns a view of the attempts that an acquire can abort without losing its position.
     *
     * <p>The client cannot tell which attempts have arrived, and keep_position lasts only five seconds, so it keeps the
     * two newest. Without keep_position the server removes the entry with its last attempt, so the oldest stays too.
     */
    private List<Attempt> surplus() {
        boolean kept = running.stream().allMatch(attempt -> attempt.request.keepsPosition());
        int from = kept ? 0 : 1;
        int to = running.size() - 2;
        return from < to ? running.subList(from, to) : new ArrayList<>();
    }

    private static void cancel(List<Attempt> attempts) {
        attempts.forEach(attempt -> attempt.abort.fire(LatchkeyException::cancelled));
        attempts.clear();
    }
}
