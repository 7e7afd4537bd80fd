package io.latchkey;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/** The concurrent attempts of one request, used by one thread. Closing it aborts those in flight. */
final class Attempts implements AutoCloseable {
    private static final int MAX_IN_FLIGHT = 6;
    private static final long FIRST_PAUSE = 20 * Clock.MILLISECOND;
    private static final long FIRST_REFUSAL_PAUSE = 100 * Clock.MILLISECOND;
    /** With jitter, this stays below the five seconds for which a server keeps a waiter's position. */
    private static final long MAX_REFUSAL_PAUSE = 2 * Clock.SECOND;

    private final Transport transport;
    private final Signal abort;
    /** Oldest first. */
    private final List<Attempt> running = new ArrayList<>();
    private final Semaphore events = new Semaphore(0);
    private final Runnable waker = events::release;
    private long pause = FIRST_PAUSE;
    private long refusalPause = FIRST_REFUSAL_PAUSE;

    /** One exchange. After it has finished, a null response means that it failed. */
    static final class Attempt {
        final int endpoint;
        final Request request;
        final boolean pooled;
        final long started = Clock.now();
        Response response;
        /** Set if the failure was a refusal. */
        RefusedException refusal;
        private volatile boolean finished;
        private Future<?> task;

        private Attempt(int endpoint, Request request, boolean pooled) {
            this.endpoint = endpoint;
            this.request = request;
            this.pooled = pooled;
        }
    }

    Attempts(Transport transport, Signal abort) {
        this.transport = transport;
        this.abort = abort;
        abort.add(waker);
    }

    Attempt start(int endpoint, Request request, boolean pooled) {
        abort.check();
        if (running.size() == MAX_IN_FLIGHT) {
            // The oldest stays: it is the first to succeed at a slow server, and may hold a queue position.
            running.remove(1).task.cancel(true);
        }
        Attempt attempt = new Attempt(endpoint, request, pooled);
        attempt.task = Threads.POOL.submit(() -> {
            try {
                attempt.response = transport.endpoint(endpoint).send(request, pooled);
            } catch (IOException | RuntimeException e) {
                attempt.refusal = e instanceof RefusedException refused ? refused : null;
                transport.failed(endpoint, e);
            } finally {
                attempt.finished = true;
                wake();
            }
            return null;
        });
        running.add(attempt);
        return attempt;
    }

    /** Returns a finished attempt, or null after {@link #wake} or at the deadline. */
    Attempt await(long deadline) throws InterruptedException {
        events.tryAcquire(deadline - Clock.now(), TimeUnit.NANOSECONDS);
        abort.check();
        for (Attempt attempt : running) {
            if (attempt.finished) {
                running.remove(attempt);
                return attempt;
            }
        }
        return null;
    }

    void wake() {
        events.release();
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

    /** Aborts an attempt, unless {@link #await} has returned it. */
    void abort(Attempt attempt) {
        if (running.remove(attempt)) {
            attempt.task.cancel(true);
        }
    }

    /** Returns the pause after a failure: exponential backoff with jitter, up to a limit. */
    long backoff(long limit) {
        long current = Math.min(pause, limit);
        pause = current * 2;
        return ThreadLocalRandom.current().nextLong(current / 2, current + 1);
    }

    /** Returns the pause after a refusal, which is at least the delay that the server asks for. */
    long backoff(RefusedException refusal) {
        long least = Math.max(refusalPause, refusal.retryAfter);
        refusalPause = Math.min(refusalPause * 2, MAX_REFUSAL_PAUSE);
        return ThreadLocalRandom.current().nextLong(least, least * 3 / 2);
    }

    @Override
    public void close() {
        abort.remove(waker);
        cancel(running);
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
        attempts.forEach(attempt -> attempt.task.cancel(true));
        attempts.clear();
    }
}
