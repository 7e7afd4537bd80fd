package io.latchkey;

import java.lang.System.Logger.Level;
import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.CountDownLatch;
import java.util.function.Consumer;

/** Calls a listener or a logger in order, on another thread. It drops new events while its queue is full. */
final class Events<T> {
    static final int CAPACITY = 8192;

    private static final long FLUSH_WAIT = 250 * Clock.MILLISECOND;

    /** Null if nobody listens. */
    private final T receiver;
    private final Queue<Consumer<T>> queue = new ArrayDeque<>();
    private boolean draining;
    private boolean overflowed;

    Events(T receiver) {
        this.receiver = receiver;
    }

    synchronized void send(Consumer<T> event) {
        if (receiver == null) {
            return;
        }
        if (queue.size() < CAPACITY) {
            queue.add(event);
        } else if (!overflowed) {
            overflowed = true;
            warn("the listener is too slow; dropping events", null);
        }
        if (!draining) {
            draining = true;
            Threads.EVENTS.execute(this::drain);
        }
    }

    /** Waits briefly for the queued events, so that a program that exits next still sees them. */
    void flush() {
        if (receiver != null) {
            CountDownLatch reached = new CountDownLatch(1);
            send(unused -> reached.countDown());
            Threads.awaitUninterruptibly(reached, Clock.now() + FLUSH_WAIT);
        }
    }

    private void drain() {
        for (Consumer<T> event = next(); event != null; event = next()) {
            try {
                event.accept(receiver);
            } catch (Throwable e) {
                warn("the listener failed", e);
            }
        }
    }

    private synchronized Consumer<T> next() {
        draining = !queue.isEmpty();
        overflowed &= draining;
        return queue.poll();
    }

    private void warn(String message, Throwable failure) {
        if (receiver != Threads.LOG) {
            Threads.log(Level.WARNING, message, failure);
        }
    }
}
