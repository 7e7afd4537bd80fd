package io.latchkey;

import java.util.Comparator;
import java.util.HashSet;
import java.util.PriorityQueue;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Limits the concurrent TLS handshakes of one client with one endpoint, which take CPU time from the loop.
 *
 * <p>A trust or key manager can hang, so a task counts against the limit only for a short time. That time
 * grows with the number of hung tasks, because each keeps a thread.
 */
final class Handshakes {
    private static final int LIMIT = Math.max(2, Runtime.getRuntime().availableProcessors() / 2);
    private static final long STALL = 500 * Clock.MILLISECOND;
    private static final long MAX_STALL = 30 * Clock.SECOND;

    private final Queue<Queued> queue = new PriorityQueue<>(Comparator.comparingLong(Queued::order));
    private final Set<Queued> running = new HashSet<>();
    private final int limit;
    private final long stall;
    /** Includes the tasks that no longer count against the limit. */
    private final AtomicInteger unfinished = new AtomicInteger();

    private record Queued(Runnable task, long order) {
    }

    Handshakes() {
        this(LIMIT, STALL);
    }

    Handshakes(int limit, long stall) {
        this.limit = limit;
        this.stall = stall;
    }

    /** The task with the lowest order runs first. */
    synchronized void execute(Runnable task, long order) {
        queue.add(new Queued(task, order));
        admit();
    }

    synchronized boolean hasBacklog() {
        return queue.size() > limit;
    }

    private void admit() {
        if (running.size() < limit && !queue.isEmpty()) {
            Queued next = queue.remove();
            running.add(next);
            Threads.HANDSHAKES.execute(() -> {
                long patience = stall * Math.max(1, unfinished.incrementAndGet() / (2 * limit));
                Future<?> timer = Threads.onTimer(Math.min(patience, MAX_STALL), () -> leave(next));
                Threads.guard(next.task());
                unfinished.decrementAndGet();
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
