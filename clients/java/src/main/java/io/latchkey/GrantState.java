package io.latchkey;

import io.latchkey.LockLostException.Reason;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Tracks whether a {@link Grant} is held, closed or lost, and announces a loss. The client refers to this object
 * instead of the grant, so that the garbage collector can find a grant that the application has dropped.
 */
final class GrantState {
    /** The time that a holder gets to stop after its longest hold, before the client releases the lock. */
    private static final long STOP_TIME = 500 * Clock.MILLISECOND;

    private final Session session;

    /** Guards the fields below. */
    private final Object mutex = new Object();
    private final List<Runnable> callbacks = new ArrayList<>();
    private final Set<Thread> toInterrupt = new HashSet<>();
    private final Set<Thread> interrupted = new HashSet<>();
    /** Null until a loss. */
    private volatile LockLostException loss;
    private volatile boolean closed;

    private GrantState(Session session) {
        this.session = session;
    }

    static GrantState of(Session session) {
        GrantState state = new GrantState(session);
        session.evicted.add(state::isHeld); // on the closing thread, so that the notice precedes the release
        session.ended.add(() -> {
            if (!state.closed && state.loss == null) {
                Threads.NOTICES.execute(state::isHeld);
            }
        });
        return state;
    }

    boolean isHeld() {
        // This also records and announces a loss, so that no caller depends on a timer.
        boolean ended = session.checkExpiry();
        if (session.evicted.fired()) {
            lose(session.evicted.exception());
        } else if (ended) {
            lose(session.ended.exception());
        }
        synchronized (mutex) {
            return !closed && loss == null;
        }
    }

    void check() {
        if (!isHeld()) {
            throw loss == null ? session.lost(Reason.RELEASED, "it was released") : LockLostException.from(loss);
        }
    }

    void onLoss(Runnable callback) {
        synchronized (mutex) {
            if (loss != null) {
                Threads.CALLBACKS.execute(callback);
            } else if (!closed) {
                callbacks.add(callback);
            }
        }
    }

    void interruptOnLoss() {
        synchronized (mutex) {
            if (!closed && toInterrupt.add(Thread.currentThread()) && loss != null) {
                interrupt(Thread.currentThread());
            }
        }
    }

    /** Tells the holder to stop, as a loss does, but leaves the renewals running. */
    void cancel(String reason) {
        lose(session.lost(Reason.RELEASED, reason));
    }

    /** Like {@link #isHeld}, but it announces no loss, and so never blocks. */
    boolean isLeased() {
        return !closed && loss == null && !session.evicted.fired() && session.remaining() > 0;
    }

    boolean wasLost() {
        isHeld();
        synchronized (mutex) {
            return loss != null;
        }
    }

    void abandon() {
        closed = true;
        session.abandon();
    }

    /** Starts the release, and returns false if an earlier call has. */
    boolean startClose() {
        isHeld();
        synchronized (mutex) {
            if (closed) {
                return false;
            }
            closed = true;
            callbacks.clear();
            if (interrupted.contains(Thread.currentThread())) {
                Thread.interrupted();
            }
        }
        session.close();
        if (loss != null) { // waiting for an unreachable cluster would only delay the exception
            throw LockLostException.from(loss);
        }
        return true;
    }

    private void lose(LatchkeyException cause) {
        synchronized (mutex) {
            if (closed || loss != null) {
                return;
            }
            loss = LockLostException.from(cause);
            boolean release = loss.holdLimitReached();
            AtomicInteger pending = new AtomicInteger(callbacks.size() + 1);
            Runnable told = () -> {
                if (pending.decrementAndGet() == 0 && release) {
                    Threads.onTimer(STOP_TIME, session::close);
                }
            };
            callbacks.forEach(callback -> Threads.CALLBACKS.execute(() -> {
                told.run();
                callback.run();
            }));
            callbacks.clear();
            toInterrupt.forEach(this::interrupt);
            told.run();
        }
    }

    private void interrupt(Thread thread) {
        if (!thread.isInterrupted()) { // close must not clear somebody else's interrupt
            interrupted.add(thread);
            thread.interrupt();
        }
    }
}
