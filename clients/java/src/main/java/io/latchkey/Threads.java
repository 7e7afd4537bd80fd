package io.latchkey;

import java.lang.System.Logger.Level;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/**
 * The daemon threads that all clients share. They start with the first client, so that no lock depends on a thread that
 * cannot be started later. They end after the last client has closed.
 *
 * <p>Each kind of work that can block has a pool of its own, so that it delays no other kind at the thread limit.
 */
final class Threads {
    /** A logger can block, so the loop and the timer use {@link #log}. */
    static final System.Logger LOG = System.getLogger("io.latchkey");
    static final long IDLE = 10 * Clock.SECOND;

    private static final long PATIENCE = 20 * Clock.MILLISECOND;

    /** Announces losses. An interrupt blocks while it closes its target's channel. */
    static final Workers NOTICES = new Workers("notice", 0);
    /** Runs loss callbacks. */
    static final Workers CALLBACKS = new Workers("callback", 0);
    /** Completes the application's futures. */
    static final Workers RESULTS = new Workers("result", PATIENCE);
    /** Runs DNS lookups and credentials callbacks. */
    static final Workers LOOKUPS = new Workers("lookup", PATIENCE);
    /** Runs the tasks of {@link Handshakes}. */
    static final Workers HANDSHAKES = new Workers("tls", PATIENCE);
    /** Runs listeners and the logger. */
    static final Workers EVENTS = new Workers("event", PATIENCE);

    /** Invariant: its tasks never block or run application code. A busy loop thus delays no loss notice. */
    private static final ScheduledThreadPoolExecutor TIMER = new ScheduledThreadPoolExecutor(1, daemons("timer"));
    private static final Events<System.Logger> MESSAGES = new Events<>(LOG);
    private static volatile int clients;

    static {
        TIMER.setKeepAliveTime(IDLE, TimeUnit.NANOSECONDS);
        TIMER.setRemoveOnCancelPolicy(true);
    }

    private Threads() {
    }

    /** Starts the threads, and keeps them until {@link #release}. */
    static synchronized void retain() {
        clients++;
        try {
            TIMER.allowCoreThreadTimeOut(false);
            TIMER.prestartCoreThread();
            Loop.reserve();
            List.of(NOTICES, CALLBACKS, RESULTS, LOOKUPS, HANDSHAKES, EVENTS).forEach(Workers::reserve);
        } catch (RuntimeException | Error e) {
            release();
            throw e;
        }
    }

    static synchronized void release() {
        TIMER.allowCoreThreadTimeOut(--clients == 0);
    }

    static boolean inUse() {
        return clients > 0;
    }

    /** Runs a task on the timer's thread after a delay in nanoseconds. The task must not block. */
    static Future<?> onTimer(long delay, Runnable task) {
        return TIMER.schedule(task, delay, TimeUnit.NANOSECONDS);
    }

    /** Logs without blocking. The failure may be null. */
    static void log(Level level, String message, Throwable failure) {
        MESSAGES.send(logger -> logger.log(level, message, failure));
    }

    /** Waits briefly until the messages so far are logged. */
    static void flushLog() {
        MESSAGES.flush();
    }

    /** Runs a task whose failure must not end its thread. */
    static void guard(Runnable task) {
        try {
            task.run();
        } catch (Throwable e) {
            try {
                log(Level.ERROR, "a callback or a task of the client failed", e);
            } catch (OutOfMemoryError full) {
                return; // the thread matters more than the message
            }
        }
    }

    /** Waits for a latch until a deadline. An interrupt does not end the wait, and stays pending. */
    static void awaitUninterruptibly(CountDownLatch latch, long deadline) {
        boolean interrupted = false;
        while (latch.getCount() > 0 && Clock.now() < deadline) {
            try {
                latch.await(deadline - Clock.now(), TimeUnit.NANOSECONDS);
            } catch (InterruptedException e) {
                interrupted = true;
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    static ThreadFactory daemons(String name) {
        AtomicLong count = new AtomicLong();
        return task -> {
            // The thread inherits nothing from the application thread that happens to start it.
            Thread thread = new Thread(null, task, "latchkey-" + name + "-" + count.incrementAndGet(), 0, false);
            thread.setDaemon(true);
            thread.setPriority(Thread.NORM_PRIORITY);
            thread.setContextClassLoader(Threads.class.getClassLoader());
            return thread;
        };
    }
}
