package io.latchkey;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;

/**
 * An unbounded thread pool that keeps working at the process's thread limit. It never rejects a task, and keeps one
 * thread while any client is open.
 */
final class Workers {
    private static final long GROWTH_INTERVAL = 20 * Clock.MILLISECOND;
    /** The JVM prints a warning for each thread that it cannot start. */
    private static final long FAILURE_PAUSE = 250 * Clock.MILLISECOND;

    private final ThreadFactory factory;
    private final long patience;
    private final Queue<Queued> queue = new ArrayDeque<>();
    private int threads;
    private int busy;
    private boolean checkScheduled;

    private record Queued(Runnable task, long since) {
    }

    /** The pool grows while a task has waited for {@code patience} nanoseconds. */
    Workers(String name, long patience) {
        factory = Threads.daemons(name);
        this.patience = patience;
    }

    /** Starts the first thread, or throws OutOfMemoryError. */
    synchronized void reserve() {
        if (threads == 0) {
            addThread();
        }
    }

    synchronized void execute(Runnable task) {
        queue.add(new Queued(task, Clock.now()));
        notify();
        if (!checkScheduled) {
            grow();
        }
    }

    private synchronized void grow() {
        long pause = patience == 0 ? 0 : GROWTH_INTERVAL;
        try {
            if (needsThread() && (threads == 0 || busy == threads && overdue() || patience == 0)) {
                addThread();
            }
        } catch (OutOfMemoryError e) {
            pause = FAILURE_PAUSE;
        }
        checkScheduled = needsThread();
        if (checkScheduled) {
            Threads.onTimer(pause, this::grow);
        }
    }

    private boolean needsThread() {
        return queue.size() > threads - busy;
    }

    private boolean overdue() {
        return Clock.now() - queue.element().since() >= patience;
    }

    private void addThread() {
        factory.newThread(this::work).start();
        threads++;
    }

    private void work() {
        while (runNext()) {
            synchronized (this) {
                busy--;
            }
        }
    }

    /** Is a method of its own, so that an idle thread keeps no reference to its last task, which may have a grant. */
    private boolean runNext() {
        Runnable task = take();
        if (task == null) {
            return false;
        }
        Thread.interrupted(); // a task must not inherit an interrupt
        Threads.guard(task);
        return true;
    }

    /** Returns null if the thread is to end. */
    private synchronized Runnable take() {
        long end = Clock.now() + Threads.IDLE;
        while (queue.isEmpty()) {
            if (Clock.now() >= end && (threads - busy > 1 || !Threads.inUse())) {
                threads--;
                return null;
            }
            try {
                TimeUnit.NANOSECONDS.timedWait(this, Threads.IDLE);
            } catch (InterruptedException e) {
                continue; // it was meant for the previous task
            }
        }
        busy++;
        return queue.remove().task();
    }
}
