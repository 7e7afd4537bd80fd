package io.latchkey;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/** Takes part in an election in the background until it is closed. It is thread-safe. */
public final class Candidate implements AutoCloseable {
    private final String name;
    private final Signal clientClosing;
    private final Events<Consumer<OptionalLong>> changes;
    private final Thread thread;
    /** Fires after the last resignation. */
    private final Signal ended = new Signal();
    /** Is notified at the start of a term and at the candidate's end. */
    private final Object mutex = new Object();

    /** The latest term, or null. */
    private volatile Grant term;
    private volatile boolean closed;
    private volatile LatchkeyException failure;
    /** Null unless the callback is running. */
    private volatile Thread callbackThread;
    /** The callback's last argument. Only its thread uses this. */
    private OptionalLong reported = OptionalLong.empty();

    /** Runs the leader helper. */
    interface Campaign {
        void run(LeaderTask<Void, RuntimeException> task) throws InterruptedException;
    }

    Candidate(String name, Campaign campaign, Signal clientClosing, Consumer<OptionalLong> onChange) {
        this.name = name;
        this.clientClosing = clientClosing;
        changes = new Events<>(onChange);
        thread = Threads.daemons("candidate-" + name).newThread(() -> run(campaign));
    }

    /** Reports whether this candidate leads. It checks the lease clock, and makes no request. */
    public boolean isLeader() {
        return token().isPresent();
    }

    /** Returns the fencing token if this candidate leads. It checks the lease clock, and makes no request. */
    public OptionalLong token() {
        Grant current = term;
        return current != null && !closed && current.isHeld() ? OptionalLong.of(current.token()) : OptionalLong.empty();
    }

    /**
     * Waits until this candidate leads, and returns the fencing token.
     *
     * @throws LatchkeyException if the candidate is closed or has failed
     */
    public long awaitLeadership() throws InterruptedException {
        return awaitLeadership(Duration.ofNanos(Clock.FOREVER)).orElseThrow();
    }

    /** Like {@link #awaitLeadership()}, but returns empty after {@code wait}. */
    public OptionalLong awaitLeadership(Duration wait) throws InterruptedException {
        long deadline = Clock.now() + Clock.nanos(Objects.requireNonNull(wait, "wait"));
        synchronized (mutex) {
            while (true) {
                ended.check();
                OptionalLong token = token();
                if (token.isPresent() || Clock.now() >= deadline) {
                    return token;
                }
                TimeUnit.NANOSECONDS.timedWait(mutex, deadline - Clock.now());
            }
        }
    }

    /**
     * Stops leading at once, and does not block. After the callback has returned from the end of the term, or after
     * one TTL, the candidate resigns and joins the end of the queue. A standby keeps its position.
     */
    public void stepDown() {
        Grant current = term;
        if (current != null) {
            current.state.cancel("the candidate stepped down");
        }
    }

    /** Returns the permanent error, such as a missing permission, that has ended the candidate. It is also logged. */
    public Optional<LatchkeyException> failure() {
        return Optional.ofNullable(failure);
    }

    /** Runs a callback on another thread after a {@link #failure}, or now if there has been one. */
    public void onFailure(Consumer<LatchkeyException> callback) {
        Objects.requireNonNull(callback, "callback");
        ended.add(() -> failure().ifPresent(cause -> Threads.CALLBACKS.execute(() -> callback.accept(cause))));
    }

    /**
     * Resigns as {@link #stepDown} does, or leaves the queue, and ends the candidate. It waits for that, unless the
     * callback is the caller. It works on an interrupted thread, and is idempotent.
     */
    @Override
    public void close() {
        closed = true;
        thread.interrupt();
        Resignation.await(ended, this::worker);
    }

    Candidate start() {
        clientClosing.check();
        thread.start();
        return this;
    }

    private void run(Campaign campaign) {
        try {
            campaign.run(this::lead);
        } catch (InterruptedException | RuntimeException | Error e) {
            if (!closed && !clientClosing.fired()) {
                failure = e instanceof LatchkeyException cause ? cause
                        : (LatchkeyException) new LatchkeyException("the candidate failed: " + e).initCause(e);
                Threads.log(Level.ERROR, "no longer campaigning for \"" + name + "\"", e);
            }
        } finally {
            ended.fire(() -> failure().orElseGet(() -> new LatchkeyException("the candidate is closed")));
            wake();
        }
    }

    private Void lead(Grant grant) throws InterruptedException {
        Session session = grant.session;
        session.outlast(this::worker);
        term = grant;
        wake();
        changes.send(this::report);
        try {
            new CountDownLatch(1).await(); // the helper interrupts this at the end of the term
            return null;
        } finally {
            changes.send(this::report);
            changes.send(unused -> session.close());
            Resignation.limit(session);
            session.closing.await(Long.MAX_VALUE);
        }
    }

    /** Returns the thread that delays a resignation, or null. */
    private Thread worker() {
        Thread running = callbackThread;
        // System.exit waits for the shutdown hooks, and the caller may be one of them.
        return running != null && Threads.exits(running) ? Thread.currentThread() : running;
    }

    /** Brings the callback up to date. One that has blocked thus skips the terms that have ended meanwhile. */
    private void report(Consumer<OptionalLong> callback) {
        for (OptionalLong token = token(); !token.equals(reported); token = token()) {
            reported = reported.isPresent() ? OptionalLong.empty() : token;
            Thread.interrupted(); // a call must not inherit an interrupt
            callbackThread = Thread.currentThread();
            Threads.guard(() -> callback.accept(reported));
            callbackThread = null;
        }
    }

    private void wake() {
        synchronized (mutex) {
            mutex.notifyAll();
        }
    }
}
