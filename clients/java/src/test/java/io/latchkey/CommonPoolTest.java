package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Calls the client from a worker of the common pool that has other tasks in its queue. */
class CommonPoolTest extends WithServer {
    private static final int TASKS = 20;

    private final CountDownLatch finished = new CountDownLatch(1);
    private final ThreadLocal<Boolean> inTask = ThreadLocal.withInitial(() -> false);
    /** Counts the tasks that started on a thread whose previous task had not returned. */
    private final AtomicInteger nested = new AtomicInteger();

    /** Leaves one worker free, so that no other steals its tasks, whatever the number of cores. */
    @BeforeEach
    void occupyOtherWorkers() throws InterruptedException {
        CountDownLatch occupied = new CountDownLatch(ForkJoinPool.getCommonPoolParallelism() - 1);
        for (long i = occupied.getCount(); i > 0; i--) {
            ForkJoinPool.commonPool().submit(() -> {
                occupied.countDown();
                finished.await();
                return null;
            });
        }
        occupied.await();
    }

    @AfterEach
    void freeWorkers() {
        finished.countDown();
    }

    @Test
    void excludesWhileItsHolderTakesASecondLock() throws Exception {
        FencedLock outer = client.newLock(name, LONG);
        AtomicInteger count = new AtomicInteger();
        AtomicInteger inside = new AtomicInteger();
        AtomicInteger overlaps = new AtomicInteger();
        runTasks(() -> {
            // This variant waits without a future, so the other tasks are still queued at the second lock.
            outer.lockInterruptibly();
            try {
                if (inside.incrementAndGet() > 1) {
                    overlaps.incrementAndGet();
                }
                FencedLock inner = client.newLock(name + count.incrementAndGet(), LONG);
                inner.lock();
                inner.unlock();
                return inside.decrementAndGet();
            } finally {
                outer.unlock();
            }
        });
        assertEquals(0, overlaps.get(), "tasks that entered while another was inside");
        assertEquals(List.of(), client.holders(name));
    }

    @Test
    void everyTaskLocksAndUnlocks() throws Exception {
        FencedLock lock = client.newLock(name, LONG);
        runTasks(() -> {
            lock.lock();
            lock.unlock();
            return null;
        });
        assertEquals(0, nested.get(), "tasks that ran inside a wait");
        assertEquals(List.of(), client.holders(name));
    }

    @Test
    void noOtherCallRunsQueuedTasks() throws Exception {
        AtomicInteger count = new AtomicInteger();
        runTasks(() -> {
            String own = name + count.incrementAndGet();
            try (LatchkeyClient other = LatchkeyClient.create(server.address)) {
                FencedLock lock = other.newLock(own, LONG);
                assertTrue(lock.tryLock());
                assertEquals(1, other.holders(own).size());
                assertEquals(Optional.empty(), other.tryLock(own, LONG, Duration.ofMillis(10)));
                lock.unlock();
                other.lockAll(List.of(own + "a", own + "b"), LONG).close();
                return other.lead(own, "value", Duration.ofMinutes(2), term -> other.leader(own));
            }
        });
        assertEquals(0, nested.get(), "tasks that ran inside a wait");
    }

    /** Starts the tasks from another task, which puts them in its worker's own queue, and waits for them. */
    private void runTasks(Callable<?> work) throws Exception {
        CompletableFuture.supplyAsync(() -> {
            assertInstanceOf(ForkJoinWorkerThread.class, Thread.currentThread(), "set the parallelism as in pom.xml");
            return CompletableFuture.allOf(Stream.generate(() -> CompletableFuture.runAsync(() -> run(work)))
                    .limit(TASKS).toArray(CompletableFuture<?>[]::new));
        }).thenCompose(all -> all).get(Server.PATIENCE.toSeconds(), TimeUnit.SECONDS);
    }

    private void run(Callable<?> work) {
        boolean outer = inTask.get();
        if (outer) {
            nested.incrementAndGet();
        }
        inTask.set(true);
        try {
            work.call();
        } catch (Exception e) {
            throw new CompletionException(e);
        } finally {
            inTask.set(outer);
        }
    }
}
