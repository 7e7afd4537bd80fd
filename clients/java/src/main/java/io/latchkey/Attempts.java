package io.latchkey;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;

/** The concurrent attempts of one request. A subclass decides when to start them. It is used on the loop. */
abstract class Attempts {
    static final long NEVER = Long.MAX_VALUE;

    private static final int MAX_IN_FLIGHT = 4;
    /** One node can be overloaded while the others are idle. */
    private static final int REFUSALS_PER_TARGET = 3;
    private static final long MAX_REFUSAL_PAUSE = 2 * Clock.SECOND;

    final Transport transport;
    Attempt newest;
    /** Whether the last failure was a refusal. */
    boolean refused;
    /** The retry that {@link #backOff} has planned. Any new attempt replaces it. */
    long retryAt = NEVER;
    int retryTarget;
    /** The time for which the previous step has set the timer. */
    long dueAt = NEVER;

    private final Signal abort;
    private final CompletableFuture<Response> result = new CompletableFuture<>();
    /** Oldest first. */
    private final List<Attempt> running = new ArrayList<>();
    private Future<?> timer;
    private boolean woken;
    private long pause = Pacing.FIRST_PAUSE;
    private int refusals;
    private boolean retried;

    /** One exchange. After it has finished, a null response means that it failed. */
    static final class Attempt {
        final int target;
        final Request request;
        final long started;
        /** The client's patience at the start. */
        final long patience;
        final CompletableFuture<Response> outcome;
        Response response;
        /** Set if the failure was a response. */
        RetryException rejection;
        private final Signal abort = new Signal();

        private Attempt(Transport transport, int target, Request request, boolean pooled) {
            this.target = target;
            this.request = request;
            started = transport.now();
            patience = transport.pacing.patience(started);
            outcome = transport.attempt(target, request, pooled, abort);
        }

        void cancel() {
            abort.fire(LatchkeyException::cancelled);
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
        Runnable waker = () -> transport.execute(this::wake);
        abort.add(waker);
        advance(null);
        return result.whenComplete((response, failure) -> {
            abort.remove(waker);
            cleanUp();
            abortAll();
        });
    }

    /** Ends the request. {@link #step} returns the value. */
    long finish(Response response) {
        result.complete(retried && response != null ? response.asRetried() : response);
        return NEVER;
    }

    void start(int target, Request request, boolean pooled) {
        if (running.size() == MAX_IN_FLIGHT) {
            // The oldest stays: it is the first to succeed at a slow server, and may hold a queue position.
            running.remove(1).cancel();
        }
        Attempt attempt = new Attempt(transport, target, request, pooled);
        running.add(attempt);
        retried = newest != null;
        newest = attempt;
        retryAt = NEVER;
        // An attempt can fail at once, and step is not reentrant.
        attempt.outcome.whenComplete(
                (response, failure) -> transport.execute(() -> ended(attempt, response, Loop.cause(failure))));
    }

    void wake() {
        if (!woken) {
            woken = true;
            transport.execute(() -> {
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

    void abortAll() {
        cancel(running);
    }

    /** Returns the oldest attempt in flight at a target, or null. */
    Attempt oldestAt(int target) {
        return running.stream().filter(attempt -> attempt.target == target).findFirst().orElse(null);
    }

    /** Lets an attempt outlive the request. The caller must cancel it. */
    void detach(Attempt attempt) {
        running.remove(attempt);
    }

    /** Plans the retry of the attempt that has just failed. */
    void backOff(Attempt failed, long now) {
        retryAt = now + (refused ? Pacing.later(Math.max(pause, failed.rejection.retryAfter))
                : Pacing.earlier(Math.min(pause, Pacing.MAX_PAUSE)));
        retryTarget = refused && ++refusals % REFUSALS_PER_TARGET != 0 ? newest.target : transport.after(newest.target);
        pause = Math.min(pause * 2, MAX_REFUSAL_PAUSE);
    }

    private void ended(Attempt attempt, Response response, Throwable failure) {
        if (running.remove(attempt)) {
            attempt.response = response;
            if (failure != null) {
                attempt.rejection = failure instanceof RetryException rejection ? rejection : null;
                refused = attempt.rejection != null && attempt.rejection.refused;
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
            dueAt = step(done, transport.now());
            if (!result.isDone()) {
                timer = transport.schedule(dueAt - transport.now(), this::wake);
            }
        } catch (RuntimeException | Error e) {
            result.completeExceptionally(e);
        }
    }

    /**
     * Returns a view of the attempts that an acquire can abort without losing its position.
     *
     * <p>The client cannot tell which attempts have arrived, and keep_position lasts only five seconds, so it keeps the
     * two newest.
     */
    private List<Attempt> surplus() {
        return running.subList(0, Math.max(0, running.size() - 2));
    }

    private static void cancel(List<Attempt> attempts) {
        attempts.forEach(Attempt::cancel);
        attempts.clear();
    }
}
