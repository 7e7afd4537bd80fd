package io.latchkey;

import java.util.Comparator;
import java.util.HashSet;
import java.util.PriorityQueue;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.Future;

/**
 * Limits the concurrent TLS handshakes of one client with one endpoint, which take CPU time from the loop.
 *
 * <p>A trust or key manager can hang, so a task counts against the limit only for a short time.
 */
final class Handshakes {
    private static final int LIMIT = Math.max(2, Runtime.getRuntime().availableProcessors() / 2);
    private static final long STALL = 500 * Clock.MILLISECOND;

    private final Queue<Queued> queue = new PriorityQueue<>(Comparator.comparingLong(Queued::order));
    private final Set<Queued> running = new HashSet<>();

    private record Queued(Runnable task, long order) {
    }

    /** The task with the lowest order runs first. */
    synchronized void execute(Runnable task, long order) {
        queue.add(new Queued(task, order));
        admit();
    }

    synchronized boolean hasBacklog() {
        return queue.size() > LIMIT;
    }

    private void admit() {
        if (running.size() < LIMIT && !queue.isEmpty()) {
            Queued next = queue.remove();
            running.add(next);
            Threads.HANDSHAKES.execute(() -> {
                Future<?> timer = Threads.onTimer(STALL, () -> leave(next));
                next.task().run();
                timer.cancel(false);
                leave(next);
            });
        }
    }

    private synchronized void leave(Queued task) {
        running.remove(task);
        admit();
    }
}
