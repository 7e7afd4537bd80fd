package io.latchkey;

import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.function.Supplier;

/** A cancellation that happens at most once, with the exception for the operations that it ends. */
final class Signal {
    private final Set<Runnable> listeners = new LinkedHashSet<>();
    private volatile Supplier<LatchkeyException> cause;

    /** Runs the listeners on this thread, or returns false if the signal has already fired. */
    boolean fire(Supplier<LatchkeyException> exception) {
        List<Runnable> waiting;
        synchronized (this) {
            if (cause != null) {
                return false;
            }
            cause = exception;
            waiting = List.copyOf(listeners);
            listeners.clear();
        }
        waiting.forEach(Runnable::run);
        return true;
    }

    boolean fired() {
        return cause != null;
    }

    boolean firedWith(Supplier<LatchkeyException> exception) {
        return cause == exception;
    }

    /** Returns a new exception with the cause. The signal must have fired. */
    LatchkeyException exception() {
        return cause.get();
    }

    void check() {
        if (fired()) {
            throw exception();
        }
    }

    /** Adds a listener, or runs it if the signal has already fired. */
    void add(Runnable listener) {
        synchronized (this) {
            if (cause == null) {
                listeners.add(listener);
                return;
            }
        }
        listener.run();
    }

    /** Runs a task on the timer after a delay in nanoseconds, unless the signal fires first. */
    void unlessWithin(long delay, Runnable task) {
        if (!fired()) {
            Future<?> timer = Threads.onTimer(delay, task);
            add(() -> timer.cancel(false));
        }
    }

    void await() throws InterruptedException {
        CountDownLatch latch = new CountDownLatch(1);
        add(latch::countDown);
        latch.await();
    }

    /** Waits for the signal until a deadline. An interrupt does not end the wait, and stays pending. */
    void await(long deadline) {
        CountDownLatch latch = new CountDownLatch(1);
        Runnable open = latch::countDown;
        add(open);
        Threads.awaitUninterruptibly(latch, deadline);
        remove(open);
    }

    synchronized void remove(Runnable listener) {
        listeners.remove(listener);
    }
}
