package io.latchkey;

import io.latchkey.LockLostException.Reason;
import java.lang.System.Logger.Level;
import java.util.Optional;

/**
 * One run of a leader's task. The task has a thread of its own, so that the interrupt for a loss cannot be confused
 * with an interrupt of the caller.
 */
final class Term<T, E extends Exception> {
    private final Session session;
    private final Grant grant;
    private final Block block;
    private final LeaderTask<T, E> task;
    /** Publishes the fields below. */
    private final Signal returned = new Signal();
    private T value;
    private Throwable failure;
    private boolean completed;

    Term(Grant grant, Block block, LeaderTask<T, E> task) {
        session = grant.session;
        this.grant = grant;
        this.block = block;
        this.task = task;
    }

    /**
     * Runs the task until it returns, even after an interrupt, and then resigns.
     *
     * @return whether the task ended by itself while it led, or threw an Error
     */
    boolean run(String threadName) throws InterruptedException {
        try {
            new Thread(this::work, threadName).start();
        } catch (OutOfMemoryError e) { // the process is at its thread limit, so another candidate should lead
            Threads.log(Level.WARNING, "cannot start " + threadName + "; campaigning again: " + e, null);
            session.closeAndWait(Session.CLEANUP_WAIT);
            return false;
        }
        try {
            session.stopping.await(); // the resignation fires it too
        } catch (InterruptedException e) {
            session.stop(Reason.RELEASED, "the thread that called lead was interrupted");
            awaitResignation();
            throw e;
        }
        if (!awaitResignation()) {
            throw new LatchkeyException("the leader's task called System.exit").naming(session.subject);
        }
        return completed;
    }

    @SuppressWarnings("unchecked") // E or an unchecked exception; the cast is erased
    T result() throws E {
        if (failure instanceof Error error) {
            throw error;
        }
        if (failure != null) {
            throw (E) NestedCallException.disambiguate(failure, session.subject);
        }
        return value;
    }

    /** Returns the loss that has ended the term, if it was more than a request to stop. */
    Optional<LatchkeyException> loss() {
        return session.wasLost() ? Optional.of(session.stopCause()) : Optional.empty();
    }

    /** Returns false if the task never returns, because it has called System.exit. */
    private boolean awaitResignation() {
        block.await(returned, Long.MAX_VALUE);
        if (!returned.fired()) {
            return false;
        }
        session.closeAndWait(session.wasLost() ? Session.CLEANUP_WAIT : Clock.FOREVER);
        return true;
    }

    private void work() {
        value = block.call(this::runTask);
        try {
            completed = failure instanceof Error || grant.state.loss() == null;
            if (!completed && failure != null) {
                boolean expected = failure instanceof InterruptedException || failure instanceof LockLostException;
                Threads.log(expected ? Level.DEBUG : Level.WARNING, "a leader's task failed after its term ended",
                        failure);
            }
        } finally {
            session.close();
            returned.fire(LatchkeyException::cancelled);
        }
    }

    private T runTask() {
        try {
            grant.check();
            return task.run(grant);
        } catch (Throwable e) {
            failure = e;
            return null;
        }
    }
}
