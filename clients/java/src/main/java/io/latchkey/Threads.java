package io.latchkey;

import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/**
 * The library's daemon threads. They end when idle, so there is nothing to shut down.
 *
 * <p>Invariant: no wait runs the application's other work. On a worker of a ForkJoinPool, a wait for a
 * CompletableFuture or ForkJoinTask runs queued tasks, which then pass for the holder of that thread's locks. The
 * client therefore waits only for latches, semaphores and the futures of {@link #POOL}, which just park the thread.
 * checkstyle.xml rejects the other kinds.
 */
final class Threads {
    static final System.Logger LOG = System.getLogger("io.latchkey");

    private static final long IDLE_SECONDS = 10;

    /** Has no queue, so a task that blocks, such as a loss callback, delays no other. */
    static final ExecutorService POOL = new ThreadPoolExecutor(
            0, Integer.MAX_VALUE, IDLE_SECONDS, TimeUnit.SECONDS, new SynchronousQueue<>(), daemons("latchkey-"));

    /** Invariant: its tasks never block or run application code. */
    private static final ScheduledThreadPoolExecutor TIMER =
            new ScheduledThreadPoolExecutor(1, daemons("latchkey-timer-"));

    static {
        TIMER.setKeepAliveTime(IDLE_SECONDS, TimeUnit.SECONDS);
        TIMER.allowCoreThreadTimeOut(true);
    }

    private Threads() {
    }

    /** Runs a task on a thread of its own after a delay in nanoseconds. */
    static void after(long delay, Runnable task) {
        onTimer(delay, () -> run(task));
    }

    /** Like {@link #after}, but on the timer's thread. The task must not block. */
    static void onTimer(long delay, Runnable task) {
        TIMER.schedule(task, delay, TimeUnit.NANOSECONDS);
    }

    /** Runs a task on a thread of its own, as soon as one can be started. */
    static void run(Runnable task) {
        try {
            POOL.execute(task);
        } catch (OutOfMemoryError e) { // the process is at its thread limit
            after(20 * Clock.MILLISECOND, task);
        }
    }

    /** Runs a task on a thread of its own and waits for it. An interrupt does not end the wait, and stays pending. */
    static <T> T callUninterruptibly(Callable<T> task) {
        Future<T> result = POOL.submit(task);
        boolean interrupted = false;
        try {
            while (true) {
                try {
                    return result.get();
                } catch (InterruptedException e) {
                    interrupted = true;
                }
            }
        } catch (ExecutionException e) {
            if (e.getCause() instanceof Error error) {
                throw error;
            }
            if (e.getCause() instanceof RuntimeException cause) {
                cause.fillInStackTrace();
                throw cause;
            }
            throw new LatchkeyException("a thread of the client failed: " + e.getCause());
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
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

    private static ThreadFactory daemons(String prefix) {
        AtomicLong count = new AtomicLong();
        return task -> {
            // The thread inherits nothing from the application thread that happens to start it.
            Thread thread = new Thread(null, task, prefix + count.incrementAndGet(), 0, false);
            thread.setDaemon(true);
            thread.setPriority(Thread.NORM_PRIORITY);
            thread.setContextClassLoader(Threads.class.getClassLoader());
            return thread;
        };
    }
}
