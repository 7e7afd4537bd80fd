package io.latchkey;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.util.Queue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadFactory;
import java.util.function.Consumer;

/**
 * The thread that runs the network I/O and the retry logic of all clients.
 *
 * <p>Invariant: its tasks never block or run application code, which includes loggers, resolvers and trust managers.
 * Methods that return an internal CompletableFuture are called on this thread, and the future completes on it.
 * {@link Call} passes results to other threads.
 */
final class Loop {
    /** Keeps a burst of tasks from delaying the responses to renewals. */
    private static final int TASKS_PER_ROUND = 256;
    private static final ThreadFactory FACTORY = Threads.daemons("io");
    private static final Queue<Runnable> TASKS = new ConcurrentLinkedQueue<>();

    /** Null while there is no thread. */
    private static Selector selector;
    private static Thread thread;

    private Loop() {
    }

    /** Starts the thread, unless it is running. */
    static synchronized void reserve() {
        if (selector != null) {
            return;
        }
        try {
            Selector opened = Selector.open();
            try {
                thread = FACTORY.newThread(() -> run(opened));
                thread.start();
            } catch (OutOfMemoryError e) {
                opened.close();
                throw e;
            }
            selector = opened;
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    static synchronized void execute(Runnable task) {
        reserve();
        TASKS.add(task);
        if (Thread.currentThread() != thread) { // the loop looks for tasks before it sleeps
            selector.wakeup();
        }
    }

    /** Runs a task after a delay in nanoseconds. A cancelled task can still run if it was already due. */
    static Future<?> after(long delay, Runnable task) {
        return Threads.onTimer(delay, () -> execute(task));
    }

    static CompletableFuture<Void> pause(long delay) {
        CompletableFuture<Void> elapsed = new CompletableFuture<>();
        after(delay, () -> elapsed.complete(null));
        return elapsed;
    }

    /** Runs a task that may block on a worker, and returns its result to the loop. */
    static <T> CompletableFuture<T> offload(Executor workers, Callable<T> task) {
        CompletableFuture<T> result = new CompletableFuture<>();
        workers.execute(() -> {
            try {
                T value = task.call();
                execute(() -> result.complete(value));
            } catch (Throwable e) {
                execute(() -> result.completeExceptionally(e));
            }
        });
        return result;
    }

    /** Removes the wrapper that a dependent future adds to a failure. */
    static Throwable cause(Throwable failure) {
        return failure instanceof CompletionException && failure.getCause() != null ? failure.getCause() : failure;
    }

    static synchronized SelectionKey register(SocketChannel channel, Runnable onReady) throws IOException {
        return channel.configureBlocking(false).register(selector, SelectionKey.OP_CONNECT, onReady);
    }

    private static void run(Selector own) {
        Runnable round = () -> round(own);
        while (own.isOpen()) {
            Threads.guard(round);
        }
    }

    private static void round(Selector own) {
        for (int i = 0; i < TASKS_PER_ROUND && !TASKS.isEmpty(); i++) {
            Threads.guard(TASKS.remove());
        }
        Thread.interrupted(); // an interrupt would make select spin
        Consumer<SelectionKey> dispatch = key -> Threads.guard((Runnable) key.attachment());
        try {
            long started = Clock.now();
            if (TASKS.isEmpty()) {
                own.select(dispatch, Threads.IDLE / Clock.MILLISECOND);
            } else {
                own.selectNow(dispatch);
            }
            if (Clock.now() - started > Threads.IDLE / 2) {
                stopIfUnused(own);
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private static synchronized void stopIfUnused(Selector own) throws IOException {
        if (!Threads.inUse() && TASKS.isEmpty() && own.keys().isEmpty()) {
            selector = null;
            thread = null;
            own.close();
        }
    }
}
