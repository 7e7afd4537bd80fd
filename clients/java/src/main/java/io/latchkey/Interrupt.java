package io.latchkey;

/**
 * An interrupt that announces a loss, and that its thread can take back while it is pending.
 *
 * <p>A thread has only one flag. After the thread has consumed this interrupt, a set flag means another one, such as
 * that of shutdownNow. A waiting thread consumes it at once, and the flag of a running thread is polled.
 */
final class Interrupt {
    private static final long MAX_POLL = 20 * Clock.MILLISECOND;

    private final Thread thread;
    private final long sent = Clock.now();
    private volatile boolean pending;

    /** Interrupts the thread. */
    Interrupt(Thread thread) {
        this.thread = thread;
        Thread.State state = thread.getState();
        pending = !thread.isInterrupted() && (state == Thread.State.RUNNABLE || state == Thread.State.BLOCKED);
        thread.interrupt();
        poll();
    }

    /** Stops the polling. On the interrupted thread, it also clears the flag if this interrupt is pending. */
    void withdraw() {
        if (pending && thread == Thread.currentThread()) {
            Thread.interrupted();
        }
        pending = false;
    }

    private void poll() {
        if (pending && thread.isAlive() && thread.isInterrupted()) {
            Threads.onTimer(Math.min(Clock.MILLISECOND + (Clock.now() - sent) / 100, MAX_POLL), this::poll);
        } else {
            pending = false;
        }
    }
}
