package io.latchkey;

import io.latchkey.LockLostException.Reason;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/** Takes part in an election in the background until it is closed. It is thread-safe. */
public final class Candidate implements AutoCloseable {
    private final Election election;
    private final String value;
    private final long ttl;
    /** Null if there is no callback. The client then cannot see when a term's work ends. */
    private final Consumer<OptionalLong> onChange;
    private final Thread thread;
    /** Fires when the candidate has stopped campaigning. */
    private final Signal ended = new Signal();
    /** Is notified at the start of a term and at the candidate's end. */
    private final Object mutex = new Object();

    /** The latest term, or null. */
    private volatile Grant term;
    private volatile boolean closed;
    private volatile LatchkeyException failure;

    Candidate(Election election, String value, long ttl, Consumer<OptionalLong> onChange) {
        this.election = election;
        this.value = value;
        this.ttl = ttl;
        this.onChange = onChange;
        thread = Threads.daemons("candidate-" + election.name).newThread(this::run);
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
     * Stops leading at once, and does not block. After the callback has returned from the end of the term, the
     * candidate resigns and joins the end of the queue. A waiting candidate keeps its position.
     */
    public void stepDown() {
        Grant current = term;
        if (current != null) {
            current.session.stop(Reason.RELEASED, "the candidate stepped down");
            if (onChange == null) {
                current.session.close();
            }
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
     * caller is inside a callback, a leader's task or a function of {@code withLockAsync} of the same client. It works
     * on an interrupted thread and after {@link LatchkeyClient#close}, and is idempotent.
     *
     * @throws LatchkeyException if the callback has not returned after one TTL. The candidate resigns when it does.
     */
    @Override
    public void close() {
        closed = true;
        thread.interrupt();
        Grant last = term;
        if (last != null && onChange == null) {
            last.session.closeAndWait(Clock.FOREVER);
        } else if (last != null && !last.session.closing.fired()) {
            if (Block.surroundsCaller(election.transport)) {
                return;
            }
            Block block = last.session.block();
            if (!block.await(last.session.closing, Clock.now() + last.session.ttl)) {
                throw block.stillRunning();
            }
        }
        ended.await(Long.MAX_VALUE);
    }

    Candidate start() {
        election.checkOpen();
        thread.start();
        return this;
    }

    private void run() {
        try {
            if (onChange == null) {
                leadWithoutCallback();
            } else {
                election.lead(value, ttl, this::reportTerm);
            }
        } catch (InterruptedException | RuntimeException | Error e) {
            if (!closed && !election.sessions.closing.fired()) {
                failure = e instanceof LatchkeyException cause ? cause
                        : (LatchkeyException) new LatchkeyException("the candidate failed: " + e).initCause(e);
                Threads.log(Level.ERROR, "no longer campaigning for \"" + election.name + "\"", e);
            }
        } finally {
            ended.fire(() -> failure().orElseGet(() -> new LatchkeyException("the candidate is closed")
                    .naming(election.subject)));
            wake();
        }
    }

    private void leadWithoutCallback() throws InterruptedException {
        while (true) {
            Grant grant = election.win(value, ttl, Grant::receive);
            if (begin(grant)) {
                grant.session.stopping.await();
                election.sessions.closing.check(); // the work may still run, so only the candidate's close resigns
            }
            grant.session.closeAndWait(Session.CLEANUP_WAIT);
            election.pause();
        }
    }

    private Void reportTerm(Grant grant) {
        if (begin(grant)) {
            report(OptionalLong.of(grant.token()));
            grant.session.stopping.await(Long.MAX_VALUE);
            report(OptionalLong.empty());
        }
        return null;
    }

    /** Starts a term, unless the candidate is closed. A concurrent close either sees the term or prevents it. */
    private boolean begin(Grant grant) {
        term = grant;
        wake();
        return !closed;
    }

    private void report(OptionalLong token) {
        Thread.interrupted(); // a call must not inherit an interrupt
        Threads.guard(() -> onChange.accept(token));
    }

    private void wake() {
        synchronized (mutex) {
            mutex.notifyAll();
        }
    }
}
