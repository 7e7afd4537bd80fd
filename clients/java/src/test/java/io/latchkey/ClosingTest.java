package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.latchkey.LockLostException.Reason;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;

/** Closing the client ends no lock that may be in use. e2e/contract has the cases that all clients share. */
class ClosingTest extends WithServer {
    private final BlockingQueue<Grant> started = new LinkedBlockingQueue<>();
    private final CompletableFuture<String> work = new CompletableFuture<>();

    @Test
    void blockReportsTheCloseAfterItsRelease() throws Exception {
        CompletableFuture<String> result = startBlock(client, LONG);
        Grant grant = started.take();
        Job<Object> closing = Job.start(Executors.callable(client::close));
        eventually(() -> !grant.isHeld());
        assertEquals(List.of(grant.token()), server.tokens(name, "holders"));
        work.complete("done");
        assertEquals(Reason.CLOSED, reasonOf(result));
        assertEquals(List.of(), server.tokens(name, "holders"));
        closing.get();
    }

    @Test
    void blockReportsAnExpiryAfterTheClose() throws Exception {
        try (Link link = new Link(server.port)) {
            LatchkeyClient linked = LatchkeyClient.create(link.address);
            CompletableFuture<String> result = startBlock(linked, LockOptions.ttl(SHORT_TTL));
            Grant grant = started.take();
            assertThrows(LatchkeyException.class, linked::close);
            assertEquals(Reason.CLOSED, assertThrows(LockLostException.class, grant::check).reason());
            link.down = true;
            link.silence();
            client.lock(name, LONG).close();
            work.complete("done");
            assertEquals(Reason.EXPIRED, reasonOf(result));
        }
    }

    @Test
    void lockViewIsReleasedOnlyByItsUnlock() throws Exception {
        FencedLock lock = client.newLock(name, LONG);
        lock.lock();
        client.close();
        assertEquals(Reason.CLOSED, assertThrows(LockLostException.class, lock::lock).reason());
        assertEquals(closedMessage(), assertThrows(LatchkeyException.class, lock::lock).getMessage());
        assertEquals(List.of(lock.grant().token()), server.tokens(name, "holders"));
        assertEquals(Reason.CLOSED, assertThrows(LockLostException.class, lock::unlock).reason());
        assertEquals(List.of(), server.tokens(name, "holders"));
    }

    @Test
    void longestHoldStillEndsAGrant() throws Exception {
        client.lock(name, LONG.holdAtMost(SHORT_TTL));
        client.close();
        assertEquals(1, server.tokens(name, "holders").size());
        eventually(() -> server.tokens(name, "holders").isEmpty());
    }

    @Test
    void closeWaitsForAShortestHoldThatTheClientKeeps() throws Exception {
        Duration minimum = SHORT_TTL.plusSeconds(1);
        try (Link link = new Link(server.port)) {
            link.rejectsMinimum = true;
            long before = Clock.now();
            Grant grant;
            try (LatchkeyClient own = LatchkeyClient.create(link.address)) {
                grant = own.lock(name, LockOptions.ttl(SHORT_TTL).holdAtLeast(minimum));
            }
            assertTrue(Clock.now() - before >= minimum.toNanos());
            assertFalse(server.tokens(name, "holders").isEmpty());
            assertThrows(LockLostException.class, grant::close);
            assertEquals(List.of(), server.tokens(name, "holders"));
        }
    }

    @Test
    void grantIsRenewedUntilItsRelease() throws Exception {
        BlockingQueue<String> events = new LinkedBlockingQueue<>();
        LatchkeyClient own = LatchkeyClient.builder(server.address)
                .listener(new ContractWorker.Printer(event -> events.add(event.split(" ")[0]))).build();
        Grant grant = own.lock(name, SHORT_TTL.plusSeconds(2));
        own.close();
        assertEquals(Reason.CLOSED, assertThrows(LockLostException.class, grant::check).reason());
        long expiry = grant.session.renewer.expiry();
        eventually(() -> grant.session.renewer.expiry() > expiry);
        assertEquals(Reason.CLOSED, assertThrows(LockLostException.class, grant::close).reason());
        assertEquals(List.of(), server.tokens(name, "holders"));
        eventually(() -> events.contains("released"));
        assertFalse(events.contains("lost"));
        eventually(grant.session.transport.closed::fired);
    }

    @Test
    void blockThatNeverStartsKeepsNoMinimum() throws Exception {
        server.awaitMinimumHolds(name);
        Endpoint endpoint = new Endpoint("http://" + server.address, null, null);
        Transport transport = new Transport(List.of(endpoint), null, Server.PATIENCE.toNanos(), Transport.REFRESH);
        Sessions sessions = new Sessions(transport);
        CompletableFuture<Grant> acquire = new Locks(transport, sessions)
                .acquire(List.of(name), LONG.holdAtLeast(Duration.ofHours(1)), null).future();
        acquire.get();
        sessions.close();
        CompletableFuture<String> result = AsyncScope.start(acquire, grant -> work);
        assertEquals(closedMessage(),
                assertThrows(ExecutionException.class, result::get).getCause().getMessage());
        client.tryLock(name, LONG, Duration.ZERO).orElseThrow().close();
        eventually(transport.closed::fired);
    }

    private CompletableFuture<String> startBlock(LatchkeyClient owner, LockOptions options) {
        return owner.withLockAsync(name, options, grant -> {
            started.add(grant);
            return work;
        });
    }

    private static Reason reasonOf(CompletableFuture<?> result) {
        Throwable failure = assertThrows(ExecutionException.class, result::get).getCause();
        return assertInstanceOf(LockLostException.class, failure).reason();
    }
}
