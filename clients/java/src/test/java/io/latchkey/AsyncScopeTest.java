package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;

class AsyncScopeTest extends WithServer {
    private static final List<Consumer<CompletableFuture<?>>> WAYS_TO_GIVE_UP =
            List.of(future -> future.cancel(true), future -> future.orTimeout(1, TimeUnit.MILLISECONDS));

    private final BlockingQueue<Grant> started = new LinkedBlockingQueue<>();

    @Test
    void releasesBeforeItPassesOnTheResult() throws Exception {
        assertEquals("done", start(CompletableFuture.completedStage("done")).get());
        assertEquals(List.of(), client.holders(name));
    }

    @Test
    void releasesAfterEachKindOfFailure() throws Exception {
        RuntimeException thrown = new IllegalStateException();
        assertSame(thrown, failure(start(CompletableFuture.failedFuture(thrown))));
        assertSame(thrown, failure(client.withLockAsync(name, LONG, grant -> {
            throw thrown;
        })));
        assertInstanceOf(NullPointerException.class, failure(start(null)));
        assertEquals(List.of(), client.holders(name));
    }

    @Test
    void givingUpEndsTheWait() throws Exception {
        client.lock(name, LONG);
        for (var giveUp : WAYS_TO_GIVE_UP) {
            CompletableFuture<String> result = start(new CompletableFuture<>());
            server.awaitWaiters(name, 1);
            giveUp.accept(result);
            server.awaitWaiters(name, 0);
        }
        assertTrue(started.isEmpty());
    }

    @Test
    void givingUpLeavesRunningWorkItsLock() throws Exception {
        for (var giveUp : WAYS_TO_GIVE_UP) {
            try (Logs logs = new Logs()) {
                CompletableFuture<String> work = new CompletableFuture<>();
                CompletableFuture<String> result = start(work);
                Grant grant = started.take();
                giveUp.accept(result);
                eventually(result::isDone);
                assertEquals(Optional.empty(), client.tryLock(name, LONG, Duration.ZERO));
                grant.check();
                assertTrue(work.completeExceptionally(new IllegalStateException("late failure")));
                logs.await(name, "late failure");
                assertEquals(List.of(), client.holders(name));
            }
        }
    }

    @Test
    void reportsALossAndAFailedAcquire() throws Exception {
        CompletableFuture<String> work = new CompletableFuture<>();
        CompletableFuture<String> result = start(work);
        Grant grant = started.take();
        Job.start(Executors.callable(client::close));
        eventually(() -> !grant.isHeld());
        assertFalse(result.isDone());
        work.complete("done");
        assertInstanceOf(LockLostException.class, failure(result));
        assertEquals(closedMessage(), failure(start(work)).getMessage());
    }

    private CompletableFuture<String> start(CompletionStage<String> work) {
        return client.withLockAsync(name, LONG, grant -> {
            started.add(grant);
            return work;
        });
    }

    private static Throwable failure(CompletableFuture<?> future) {
        return assertThrows(ExecutionException.class, future::get).getCause();
    }
}
