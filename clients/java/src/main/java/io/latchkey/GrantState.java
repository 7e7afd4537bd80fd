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
    /** Fires when the interrupts of a loss have been sent, and its callbacks have started. */
    private final Signal told = new Signal();

    /** Guards the fields below. */
    private final Object mutex = new Object();
    private final List<Runnable> callbacks = new ArrayList<>();
    private final Set<Thread> toInterrupt = new HashSet<>();
    private final Set<Thread> interrupted = new HashSet<>();
    /** Whether the holder has been told to stop. */
    private volatile boolean lost;
    private volatile boolean closed;

    private GrantState(Session session) {
        this.session = session;
    }

    static GrantState of(Session session) {
        GrantState state = new GrantState(session);
        session.stopping.add(() -> {
            if (!state.closed) {
                Threads.NOTICES.execute(state::isHeld);
            }
        });
        session.limitReached.add(() -> state.told.add(() -> Threads.onTimer(STOP_TIME, session::close)));
        return state;
    }

    boolean isHeld() {
        // This also records and announces a loss, so that no caller depends on a timer.
        session.checkExpiry();
        if (session.stopCause() != null) {
            announce();
        }
        synchronized (mutex) {
            return !closed && !lost;
        }
    }

    void check() {
        if (!isHeld()) {
            throw lost ? loss() : session.lost(Reason.RELEASED, "it was released");
        }
    }

    void onLoss(Runnable callback) {
        synchronized (mutex) {
            if (lost) {
                Threads.CALLBACKS.execute(callback);
            } else if (!closed) {
                callbacks.add(callback);
            }
        }
    }

    void interruptOnLoss() {
        synchronized (mutex) {
            if (!closed && toInterrupt.add(Thread.currentThread()) && lost) {
                interrupt(Thread.currentThread());
            }
        }
    }

    /** Reports whether the client still renews the grant for its holder. It announces no loss, and so never blocks. */
    boolean isLeased() {
        return !closed && session.remaining() > 0;
    }

    /** Returns why the holder was told to stop before it closed the grant, or null. */
    LockLostException loss() {
        isHeld();
        return lost ? LockLostException.from(session.stopCause()) : null;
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
        return true;
    }

    private void announce() {
        synchronized (mutex) {
            if (closed || lost) {
                return;
            }
            lost = true;
            AtomicInteger pending = new AtomicInteger(callbacks.size() + 1);
            Runnable started = () -> {
                if (pending.decrementAndGet() == 0) {
                    told.fire(session::stopCause);
                }
            };
            callbacks.forEach(callback -> Threads.CALLBACKS.execute(() -> {
                started.run();
                callback.run();
            }));
            callbacks.clear();
            toInterrupt.forEach(this::interrupt);
            started.run();
        }
    }

    private void interrupt(Thread thread) {
        if (!thread.isInterrupted()) { // close must not clear somebody else's interrupt
            interrupted.add(thread);
            thread.interrupt();
        }
    }
}
