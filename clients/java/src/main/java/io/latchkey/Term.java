package io.latchkey;

import java.lang.System.Logger.Level;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/**
 * One run of a leader's task. The task has a thread of its own, so that the interrupt for a loss cannot be confused
 * with an interrupt of the caller.
 */
final class Term<T, E extends Exception> {
    private static final long EXIT_POLL = 100 * Clock.MILLISECOND;

    private final Session session;
    private final Grant grant;
    private final LeaderTask<T, E> task;
    /** Opens when the task has returned or has been told to stop. */
    private final CountDownLatch ending = new CountDownLatch(1);
    /** Publishes the fields below. */
    private final CountDownLatch returned = new CountDownLatch(1);
    private T value;
    private Throwable failure;
    private boolean completed;

    Term(Session session, Grant grant, LeaderTask<T, E> task) {
        this.session = session;
        this.grant = grant;
        this.task = task;
    }

    /** Runs the task until it returns, even after an interrupt. Returns {@link #completed}. */
    boolean run(String threadName) throws InterruptedException {
        Thread thread = new Thread(this::work, threadName);
        session.outlast(() -> thread);
        try {
            thread.start();
        } catch (OutOfMemoryError e) { // the process is at its thread limit, so another candidate should lead
            Threads.log(Level.WARNING, "cannot start " + threadName + "; campaigning again: " + e, null);
            return false;
        }
        session.ended.add(ending::countDown);
        session.evicted.add(ending::countDown);
        try {
            ending.await();
            while (!returned.await(EXIT_POLL, TimeUnit.NANOSECONDS)) {
                if (Threads.exits(thread)) {
                    throw new LatchkeyException("the leader's task called System.exit");
                }
            }
        } catch (InterruptedException e) {
            grant.state.cancel("the thread that called lead was interrupted");
            do {
                Threads.awaitUninterruptibly(returned, Clock.now() + EXIT_POLL);
            } while (returned.getCount() > 0 && !Threads.exits(thread));
            session.closeAndWait(Clock.FOREVER);
            throw e;
        }
        return completed;
    }

    /** Reports whether the task ended by itself while it led, or threw an Error. */
    boolean completed() {
        return completed;
    }

    @SuppressWarnings("unchecked") // E or an unchecked exception; the cast is erased
    T result() throws E {
        if (failure instanceof Error error) {
            throw error;
        }
        if (failure != null) {
            throw (E) failure;
        }
        return value;
    }

    private void work() {
        try {
            grant.interruptOnLoss();
            grant.check();
            value = task.run(grant);
        } catch (Throwable e) {
            failure = e;
        }
        try {
            completed = failure instanceof Error || !grant.state.wasLost();
            if (!completed && failure != null) {
                boolean expected = failure instanceof InterruptedException || failure instanceof LockLostException;
                Threads.log(expected ? Level.DEBUG : Level.WARNING, "a leader's task failed after its term ended",
                        failure);
            }
        } finally {
            returned.countDown();
            ending.countDown();
        }
    }
}
