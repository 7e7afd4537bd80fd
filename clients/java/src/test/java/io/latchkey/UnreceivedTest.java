package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** Tests asynchronous grants that the application does not receive, or receives late. */
class UnreceivedTest extends WithServer {
    @Test
    void releasedAfterATimedGet() throws Exception {
        expectRelease(List.of(UnreceivedTest::timeOut, future -> timeOut(future.orTimeout(1, TimeUnit.HOURS)),
                future -> {
                    Thread.currentThread().interrupt();
                    assertThrows(InterruptedException.class, future::get);
                }));
    }

    @Test
    void releasedAfterADerivedFutureIsGivenUp() throws Exception {
        expectRelease(List.of(future -> future.thenAccept(Grant::close).cancel(true),
                future -> timeOut(future.thenApply(Optional::of)), future -> timeOut(future.copy()),
                future -> future.exceptionally(e -> null).thenAccept(Grant::close).cancel(true),
                future -> assertThrows(ExecutionException.class,
                        future.thenApply(Optional::of).orTimeout(1, TimeUnit.MILLISECONDS)::get)));
    }

    @Test
    void droppedFutureIsReleasedAndATimedOutOneLeavesTheQueue() throws Exception {
        client.lock(name + "busy", LONG);
        timeOut(client.acquireAsync(name + "busy", SHORT_TTL));
        server.awaitWaiters(name + "busy", 1);
        client.acquireAsync(name, SHORT_TTL);
        awaitHolders(1);
        awaitHolders(0);
        server.awaitWaiters(name + "busy", 0);
    }

    @Test
    void documentedCleanupReleasesACombination() throws Exception {
        Grant busy = client.lock(name + "busy", LONG);
        var futures = List.of(client.acquireAsync(name, LONG), client.acquireAsync(name + "busy", LONG));
        timeOut(CompletableFuture.allOf(futures.get(0), futures.get(1)));
        eventually(futures.get(0)::isDone);
        server.awaitWaiters(name + "busy", 1);
        for (CompletableFuture<Grant> future : futures) {
            future.cancel(false);
            future.thenAccept(Grant::close);
        }
        busy.close();
        client.lockAll(List.of(name, name + "busy"), LONG).close();
    }

    @Test
    void lostGrantIsNotDelivered() throws Exception {
        CompletableFuture<Grant> future = client.acquireAsync(name, LONG.holdAtMost(Duration.ofMillis(300)));
        awaitHolders(1);
        awaitHolders(0);
        assertInstanceOf(LockLostException.class, assertThrows(ExecutionException.class, future::get).getCause());
    }

    @Test
    void pollersAndContinuationsKeepTheirPositionsAndLocks() throws Exception {
        Grant busy = client.lock(name, LONG);
        List<CompletableFuture<Grant>> futures =
                Stream.generate(() -> client.acquireAsync(name, LockOptions.ttl(SHORT_TTL).shared())).limit(4).toList();
        List<Long> tokens = server.awaitWaiters(name, 4);
        timeOut(futures.get(0).thenRun(() -> { }));
        timeOut(futures.get(1));
        CompletableFuture<Void> all = CompletableFuture.allOf(futures.get(1));
        timeOut(futures.get(2));
        for (long end = Clock.now() + SHORT_TTL.toNanos() * 5 / 4; Clock.now() < end;) {
            assertFalse(futures.get(2).isDone());
            timeOut(futures.get(3));
        }
        busy.close();
        futures.get(3).get(30, TimeUnit.SECONDS);
        eventually(futures.get(2)::isDone);
        all.get();
        assertEquals(Optional.empty(), client.tryLock(name, LONG, SHORT_TTL.plusMillis(500)));
        assertEquals(tokens, server.tokens(name, "holders"));
    }

    @Test
    void callerThatReturnsAfterTheReleaseAcquiresAgain() throws Exception {
        List<CompletableFuture<Grant>> futures = expectRelease(
                List.of(UnreceivedTest::timeOut, UnreceivedTest::timeOut, UnreceivedTest::timeOut));
        futures.get(0).get().close();
        CompletableFuture.allOf(futures.get(1)).get();
        futures.get(1).getNow(null).close();
        client.close();
        assertThrows(ExecutionException.class, futures.get(2)::get);
    }

    @Test
    void timeoutAfterTheGrantHasNoEffect() throws Exception {
        CompletableFuture<Grant> future = client.acquireAsync(name, LONG).orTimeout(2, TimeUnit.SECONDS);
        awaitHolders(1);
        assertEquals(Optional.empty(), client.tryLock(name, LONG, Duration.ofMillis(2100)));
        future.join().close();
    }

    @Test
    void pollerThatIsSlowerThanTheTtlSucceeds() throws Exception {
        CompletableFuture<Grant> future = client.acquireAsync(name, Duration.ofSeconds(1));
        awaitHolders(1);
        awaitHolders(0);
        future.isDone();
        awaitHolders(1);
        assertEquals(Optional.empty(), client.tryLock(name, LONG, Duration.ofMillis(1500)));
        future.getNow(null).close();
    }

    @Test
    void releasedIfAnExecutorNeverStartsTheContinuation() throws Exception {
        ExecutorService stopped = Executors.newSingleThreadExecutor();
        stopped.shutdown();
        expectRelease(List.of(future -> future.thenAcceptAsync(Grant::close, stopped),
                future -> future.thenComposeAsync(Grant::closeAsync, stopped)));
        BlockingQueue<Runnable> backlog = new LinkedBlockingQueue<>();
        for (boolean read : List.of(false, true)) {
            CompletableFuture<Grant> future = client.acquireAsync(name, LONG);
            CompletableFuture<Long> stage = future.thenApplyAsync(Grant::token, backlog::add);
            backlog.take();
            Grant grant = read ? future.get() : null;
            stage.cancel(true);
            if (read) {
                grant.check();
            } else {
                assertThrows(ExecutionException.class, future::get);
                awaitHolders(0);
            }
        }
    }

    @Test
    void continuationThatStartsLateGetsNoLostGrant() throws Exception {
        BlockingQueue<Runnable> backlog = new LinkedBlockingQueue<>();
        CompletableFuture<Long> stage = client.acquireAsync(name, LONG).thenApplyAsync(Grant::token, backlog::add);
        Runnable queued = backlog.take();
        client.close();
        queued.run();
        assertInstanceOf(LockLostException.class, assertThrows(ExecutionException.class, stage::get).getCause());
    }

    /** Gives up a waiter in each way, and then frees the lock. */
    private List<CompletableFuture<Grant>> expectRelease(List<Consumer<CompletableFuture<Grant>>> ways)
            throws Exception {
        Grant busy = client.lock(name, LONG);
        List<CompletableFuture<Grant>> futures = ways.stream().map(way -> client.acquireAsync(name, LONG)).toList();
        server.awaitWaiters(name, ways.size());
        for (int i = 0; i < ways.size(); i++) {
            ways.get(i).accept(futures.get(i));
        }
        busy.close();
        client.tryLock(name, LONG, Duration.ofSeconds(10)).orElseThrow().close();
        return futures;
    }

    private void awaitHolders(int count) throws Exception {
        eventually(() -> server.tokens(name, "holders").size() == count);
    }

    private static void timeOut(CompletableFuture<?> future) {
        assertThrows(TimeoutException.class, () -> future.get(10, TimeUnit.MILLISECONDS));
    }
}
