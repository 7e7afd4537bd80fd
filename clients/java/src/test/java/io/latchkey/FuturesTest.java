package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** An acquire's future behaves like any other: neither its readers nor its derived futures affect the lock. */
class FuturesTest extends WithServer {
    private Grant busy;

    @BeforeEach
    void occupy() throws InterruptedException {
        busy = client.lock(name, LONG);
    }

    @Test
    void timeoutOfAnotherStageLeavesTheGrant() throws Exception {
        BlockingQueue<Runnable> backlog = new LinkedBlockingQueue<>();
        CompletableFuture<Grant> pending = client.acquireAsync(name, LONG);
        CompletableFuture<Void> audit = pending.thenAcceptAsync(Grant::token, backlog::add);
        busy.close();
        backlog.take();
        try (Grant grant = CompletableFuture.completedFuture(0).thenCompose(input -> pending).get()) {
            audit.completeExceptionally(new TimeoutException());
            grant.check();
            assertEquals(Optional.empty(), client.tryLock(name, LONG, Duration.ZERO));
        }
    }

    @Test
    void jobRunsAfterItsCallerHasStoppedWaiting() throws Exception {
        CompletableFuture<Grant> received = new CompletableFuture<>();
        timeOut(client.acquireAsync(name, LONG).thenApply(received::complete));
        busy.close();
        await(received).check();
    }

    @Test
    void whenCompleteClosesAnotherLock() throws Exception {
        Grant outer = client.lock(name + "Outer", LONG);
        timeOut(client.acquireAsync(name, LONG).thenApply(Grant::closeAsync).whenComplete((value, e) -> outer.close()));
        busy.close();
        eventually(() -> !outer.isHeld());
    }

    @Test
    void thenCombineReleasesBothLocks() throws Exception {
        CompletableFuture<Grant> other = client.acquireAsync(name + "Other", LONG);
        timeOut(client.acquireAsync(name, LONG).thenCombine(other,
                (first, second) -> CompletableFuture.allOf(first.closeAsync(), second.closeAsync())));
        await(other);
        busy.close();
        client.tryLockAll(List.of(name, name + "Other"), LONG, Server.PATIENCE).orElseThrow();
    }

    @Test
    void completesAfterRunAfterEither() throws Exception {
        CompletableFuture<Grant> pending = client.acquireAsync(name, LONG);
        CompletableFuture<Void> timer = new CompletableFuture<>();
        pending.runAfterEither(timer, () -> { });
        timer.complete(null);
        busy.close();
        await(CompletableFuture.completedFuture(0).thenCompose(input -> pending)).check();
    }

    @Test
    void timedGetDoesNotRunTheJob() throws Exception {
        CompletableFuture<Thread> job = client.acquireAsync(name, LONG).thenApply(grant -> Thread.currentThread());
        server.awaitWaiters(name, 1);
        timeOut(job);
        busy.close();
        assertEquals(Optional.empty(), client.tryLock(name, LONG, Duration.ofMillis(300)));
        assertNotSame(Thread.currentThread(), await(job));
    }

    @Test
    void grantThatIsReadLateStaysHeld() throws Exception {
        busy.close();
        var claim = client.tryAcquireAsync(name, LockOptions.ttl(SHORT_TTL), Duration.ZERO);
        eventually(() -> !client.holders(name).isEmpty());
        assertEquals(Optional.empty(), client.tryLock(name, LONG, SHORT_TTL.plusSeconds(1)));
        await(claim).orElseThrow().check();
    }

    @Test
    void pollerKeepsItsTurn() throws Exception {
        CompletableFuture<Grant> pending = client.acquireAsync(name, LONG);
        long token = server.awaitWaiters(name, 1).get(0);
        timeOut(pending);
        busy.close();
        assertEquals(Optional.empty(), client.tryLock(name, LONG, Duration.ofSeconds(2)));
        assertEquals(token, await(pending).token());
    }

    @Test
    void documentedCleanupReleasesACombination() throws Exception {
        var futures = List.of(client.acquireAsync(name + "Free", LONG), client.acquireAsync(name, LONG));
        timeOut(CompletableFuture.allOf(futures.get(0), futures.get(1)));
        await(futures.get(0));
        server.awaitWaiters(name, 1);
        for (CompletableFuture<Grant> future : futures) {
            future.cancel(false);
            future.thenAccept(Grant::close);
        }
        busy.close();
        client.lockAll(List.of(name, name + "Free"), LONG).close();
    }

    private static <T> T await(CompletableFuture<T> future) throws Exception {
        return future.get(Server.PATIENCE.toSeconds(), TimeUnit.SECONDS);
    }

    private static void timeOut(CompletableFuture<?> future) {
        assertThrows(TimeoutException.class, () -> future.get(10, TimeUnit.MILLISECONDS));
    }
}
