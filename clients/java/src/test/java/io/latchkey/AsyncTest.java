package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class AsyncTest extends WithServer {
    @Test
    void results() throws Exception {
        Grant first = client.acquireAsync(name, LONG.clientId("a")).get();
        assertEquals(Optional.empty(), client.tryAcquireAsync(name, LONG, Duration.ofMillis(50)).get());
        CompletableFuture<Grant> second = client.acquireAsync(name, LONG.clientId("a")); // no thread waits for itself
        long token = server.awaitWaiters(name, 1).get(0);
        first.closeAsync().get();
        assertEquals(token, second.get().token());
        assertFalse(second.cancel(true));
        assertEquals(List.of(token), server.tokens(name, "holders"));
        second.get().check();

        CompletableFuture<Grant> third = client.acquireAsync(name, LONG);
        server.awaitWaiters(name, 1);
        client.close();
        assertEquals(closedMessage(), failure(third).getMessage());
        assertEquals(closedMessage(), failure(client.acquireAsync(name, LONG)).getMessage());
        assertInstanceOf(LockLostException.class, failure(second.get().closeAsync()));
    }

    @Test
    void errorCodes() throws Exception {
        assertEquals(Optional.of("invalid_argument"),
                failure(client.acquireAsync(name, LONG.metadata("x".repeat(5000)))).errorCode());
        Grant grant = client.lock(name, SHORT_TTL);
        CompletableFuture<Grant> waiter = client.acquireAsync(name, LONG);
        server.forceRelease(name, server.awaitWaiters(name, 1).get(0));
        assertEquals(Optional.of("entry_lost"), failure(waiter).errorCode());
        server.forceRelease(name, grant.token());
        eventually(() -> !grant.isHeld());
        assertEquals(Optional.of("not_holder"), failure(grant.closeAsync()).errorCode());
    }

    @Test
    void cancellationAndTimeoutLeaveTheQueue() throws Exception {
        client.lock(name, LONG);
        CompletableFuture<?> cancelled = client.acquireAsync(name, LONG);
        CompletableFuture<?> timed = client.tryAcquireAsync(name, LONG, Duration.ofMinutes(5));
        server.awaitWaiters(name, 2);
        assertTrue(cancelled.cancel(false));
        timed.orTimeout(1, TimeUnit.MILLISECONDS);
        server.awaitWaiters(name, 0);
    }

    @Test
    void blockedFallbackKeepsNoPartOfASet() throws Exception {
        client.lock(name + "b", LONG);
        for (Consumer<CompletableFuture<Grant>> giveUp : List.<Consumer<CompletableFuture<Grant>>>of(
                set -> set.cancel(true), set -> set.orTimeout(1, TimeUnit.MILLISECONDS),
                set -> set.completeOnTimeout(null, 1, TimeUnit.MILLISECONDS))) {
            CompletableFuture<Grant> set = client.acquireAllAsync(List.of(name + "a", name + "b"), LONG);
            server.awaitWaiters(name + "b", 1);
            CompletableFuture<Optional<Grant>> fallback = set.handle(
                    (grant, failure) -> client.tryAcquireAsync(name + "a", LONG, Duration.ofSeconds(10)).join());
            giveUp.accept(set);
            fallback.get().orElseThrow().close();
            server.awaitWaiters(name + "b", 0);
        }
    }

    @Test
    void lateGrantIsReleasedWithoutItsShortestHold() throws Exception {
        Grant busy = client.lock(name, LONG);
        CompletableFuture<Grant> late = client.acquireAsync(name, LONG.holdAtLeast(Duration.ofMinutes(1)));
        server.awaitWaiters(name, 1);
        // Unlike cancel, obtrudeException aborts only after this continuation, so the grant arrives before the abort.
        CompletableFuture<Boolean> free = late.handle((grant, failure) -> {
            busy.close();
            return client.tryAcquireAsync(name, LONG, Server.PATIENCE).join().isPresent();
        });
        late.obtrudeException(new IllegalStateException());
        assertTrue(free.get());
    }

    @Test
    void blockedContinuationsDelayNoRenewalOrResult() throws Exception {
        Grant busy = client.lock(name, LONG);
        BlockingQueue<Grant> grants = new LinkedBlockingQueue<>();
        CountDownLatch unblock = new CountDownLatch(1);
        try {
            for (int i = 0; i < 10; i++) {
                client.acquireAsync(name, LockOptions.ttl(SHORT_TTL).shared()).thenAccept(grant -> {
                    grants.add(grant);
                    Threads.awaitUninterruptibly(unblock, Clock.FOREVER);
                });
            }
            for (int i = 0; i < ForkJoinPool.getCommonPoolParallelism(); i++) {
                ForkJoinPool.commonPool().execute(() -> Threads.awaitUninterruptibly(unblock, Clock.FOREVER));
            }
            busy.close();
            eventually(() -> grants.size() == 10);
            assertEquals(Optional.empty(), client.tryAcquireAsync(name, LONG, SHORT_TTL).get());
            grants.forEach(Grant::close);
        } finally {
            unblock.countDown();
        }
    }

    @Test
    void waitersNeedNoThreads() throws Exception {
        Grant busy = client.lock(name, LONG);
        try (LatchkeyClient patient = LatchkeyClient.builder(server.address).requestTimeout(Server.PATIENCE).build()) {
            int before = Thread.activeCount();
            List<CompletableFuture<Void>> waiters = Stream.generate(
                    () -> patient.acquireAsync(name, LONG.shared()).thenCompose(Grant::closeAsync))
                    .limit(1000).toList();
            server.awaitWaiters(name, waiters.size());
            int added = Thread.activeCount() - before;
            assertTrue(added < 20, added + " new threads");
            busy.close();
            for (CompletableFuture<Void> waiter : waiters) {
                waiter.get();
            }
        }
    }

    @Test
    void closedClientKeepsNoConnection() throws Exception {
        try (Link link = new Link(server.port)) {
            try (LatchkeyClient linked = LatchkeyClient.create(link.address)) {
                linked.lock(name, LONG);
                linked.acquireAsync(name, LONG);
                server.awaitWaiters(name, 1);
            }
            eventually(() -> link.connections() == 0);
        }
    }

    private static LatchkeyException failure(CompletableFuture<?> future) {
        return assertInstanceOf(LatchkeyException.class,
                assertThrows(ExecutionException.class, future::get).getCause());
    }
}
