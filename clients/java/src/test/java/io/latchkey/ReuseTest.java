package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.latchkey.LockLostException.Reason;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** The protocol of docs/design/session-reuse.md. Each test starts with one idle session. */
class ReuseTest extends WithServer {
    private static final List<String> WARM = List.of("acquire", "release");

    private final BlockingQueue<String> events = new LinkedBlockingQueue<>();
    private Link link;
    private LatchkeyClient linked;
    private String idle;

    @BeforeEach
    void warmUp() throws Exception {
        server.awaitReuse();
        link = new Link(server.port);
        linked = LatchkeyClient.builder(link.address)
                .listener(new ContractWorker.Printer(event -> events.add(event.split(" ")[0]))).build();
        idle = cycle(linked, name, LONG);
        assertEquals(List.of("sessions", "acquire", "release"), link.takeCalls());
        expectEvents("acquired", "released");
    }

    @AfterEach
    void unlink() throws Exception {
        linked.close();
        link.close();
    }

    /** Acquires and releases a lock, and returns the ID of its session. */
    static String cycle(LatchkeyClient client, String lock, LockOptions options) throws InterruptedException {
        try (Grant grant = client.lock(lock, options)) {
            return grant.session.id;
        }
    }

    @Test
    void everyFormOfOneLockTakesTwoRequests() throws Exception {
        for (LockOptions options : List.of(LONG, LONG.shared(), LONG.permits(1, 2), LONG.clientId("a"))) {
            assertEquals(idle, cycle(linked, name, options));
            assertEquals(WARM, link.takeCalls());
        }
        linked.tryLock(name, LONG, Duration.ZERO).orElseThrow().close();
        assertEquals(WARM, link.takeCalls());
        linked.withLockAsync(name, LONG, CompletableFuture::completedFuture).get();
        assertEquals(WARM, link.takeCalls());
        FencedLock lock = linked.newLock(name, LONG);
        lock.lock();
        lock.unlock();
        assertEquals(WARM, link.takeCalls());
        assertEquals(List.of(), server.tokens(name, "holders"));
    }

    @Test
    void otherCallsCloseASessionOfTheirOwn() throws Exception {
        List<String> own = List.of("sessions", "acquire", "close");
        linked.lockAll(List.of(name, name + "b"), LONG).close();
        assertEquals(own, link.takeCalls());
        linked.lead(name, "", Duration.ofMinutes(2), Grant::token);
        assertEquals(own, link.takeCalls());
        cycle(linked, name, LockOptions.ttl(Duration.ofHours(1)));
        assertEquals(own, link.takeCalls());
        cycle(linked, name, LONG.holdAtLeast(Duration.ofMillis(1)));
        assertEquals(own, link.takeCalls());
    }

    @Test
    void sessionHoldsOneLockAndASecondCloseDoesNotEndIt() throws Exception {
        Grant old = linked.lock(name, LONG.shared());
        old.close();
        try (Grant first = linked.lock(name, LONG.shared()); Grant second = linked.lock(name, LONG.shared())) {
            assertEquals(idle, first.session.id);
            assertNotEquals(idle, second.session.id);
            old.close();
            old.abandon();
            assertEquals(List.of(first.token(), second.token()), server.tokens(name, "holders"));
        }
        assertFalse(link.takeCalls().contains("close"));
    }

    @Test
    void refusalKeepsTheSessionAndCancellationClosesIt() throws Exception {
        Grant rival = client.lock(name, LONG);
        assertEquals(Optional.empty(), linked.tryLock(name, LONG, Duration.ZERO));
        assertEquals(Optional.empty(), linked.tryLock(name, LONG, Duration.ofMillis(20)));
        assertEquals(Set.of("acquire"), Set.copyOf(link.takeCalls()));
        CompletableFuture<Grant> waiter = linked.acquireAsync(name, LONG);
        server.awaitWaiters(name, 1);
        waiter.cancel(false);
        eventually(() -> link.calls.contains("close"));
        rival.close();
        assertNotEquals(idle, cycle(linked, name, LONG));
    }

    @Test
    void contendedLockIsTriedFirstOnlyOnce() throws Exception {
        waitBehindARival(linked);
        assertEquals(List.of("acquire", "acquire", "release"), link.takeCalls());
        waitBehindARival(linked);
        assertEquals(WARM, link.takeCalls());
    }

    /** The server reports an expired session in the same way. */
    @Test
    void revokedIdleSessionIsReplaced() throws Exception {
        server.post("/api/v1/sessions/close", "{'session_id':'%s'}", idle);
        assertNotEquals(idle, cycle(linked, name, LONG));
        expectEvents("acquired", "released");
    }

    @Test
    void busySessionIsClosedWithItsStrayEntry() throws Exception {
        server.post("/api/v1/locks/acquire", "{'lock_key':'%s-stray','session_id':'%s'}", name, idle);
        assertNotEquals(idle, cycle(linked, name, LONG));
        assertEquals(List.of("acquire", "close", "sessions", "acquire", "close"), link.takeCalls());
        assertEquals(List.of(), server.tokens(name + "-stray", "holders"));
        expectEvents("acquired", "released");
    }

    @Test
    void retriedAcquireClosesTheSession() throws Exception {
        link.loseResponse.set("acquire");
        assertEquals(idle, cycle(linked, name, LONG));
        assertEquals(List.of("acquire", "acquire", "close"), link.takeCalls());
    }

    @Test
    void retriedReleaseReportsNoLossAndClosesTheSession() throws Exception {
        link.loseResponse.set("release");
        cycle(linked, name, LONG);
        assertEquals(List.of("acquire", "release", "release", "close"), link.takeCalls());
        expectEvents("acquired", "released");
    }

    @Test
    void releaseReportsAForceRelease() throws Exception {
        CompletableFuture<Void> work = new CompletableFuture<>();
        CompletableFuture<Void> result = linked.withLockAsync(name, LONG, grant -> work);
        expectEvents("acquired");
        server.forceRelease(name, server.tokens(name, "holders").get(0));
        work.complete(null);
        Throwable failure = assertThrows(ExecutionException.class, result::get).getCause();
        assertEquals(Reason.TAKEN, assertInstanceOf(LockLostException.class, failure).reason());
        expectEvents("lost");
    }

    @Test
    void releaseReportsARevokedLease() throws Exception {
        Grant grant = linked.lock(name, LONG);
        server.revokeLease(name, "holders");
        assertEquals(Reason.EXPIRED, assertThrows(LockLostException.class, grant::close).reason());
        expectEvents("acquired", "lost");
    }

    @Test
    void closingTheClientLeavesIdleSessionsToExpire() throws Exception {
        linked.close();
        assertEquals(List.of(), link.takeCalls());
        assertThrows(LatchkeyException.class, () -> linked.lock(name, LONG));
        server.post("/api/v1/sessions/renew", "{'session_id':'%s'}", idle);
    }

    /** The session's own renewals would fail only after the TTL, which outlasts the test. */
    @Test
    void outageFailsTheCallAfterTheRequestTimeout() throws Exception {
        try (LatchkeyClient own = LatchkeyClient.builder(link.address).requestTimeout(Duration.ofSeconds(1)).build()) {
            cycle(own, name, LONG);
            waitBehindARival(own);
            Grant other = own.lock(name + "a", LONG);
            cycle(own, name + "b", LONG);
            other.close();
            link.down = true;
            link.silence();
            Job<Grant> contended = Job.start(() -> own.lock(name, LONG));
            assertThrows(UnavailableException.class, () -> own.lock(name + "free", LONG));
            contended.failure(UnavailableException.class);
            link.down = false;
        }
    }

    @Test
    void callLeavesTheSessionOfAReplacedCluster() throws Exception {
        try (Server other = new Server(null, "--initial-cluster-token=other");
                LatchkeyClient own = LatchkeyClient.builder(link.address).requestTimeout(SHORT_TTL).build()) {
            cycle(own, name, LONG);
            link.port = other.port;
            link.reset();
            try (Grant grant = own.lock(name, LONG)) {
                assertEquals(List.of(grant.token()), other.tokens(name, "holders"));
            }
            link.port = server.port; // lets the client close the old session
            link.reset();
        }
    }

    @Test
    void burstTriesFirstAndThenWaits() throws Exception {
        List<Grant> grants = new ArrayList<>();
        for (int i = 0; i <= Window.WIDE; i++) {
            grants.add(linked.lock(name + i, LONG));
        }
        grants.forEach(Grant::close);
        waitBehindARival(linked);
        Grant rival = client.lock(name, LONG);
        link.takeCalls();
        List<CompletableFuture<Grant>> burst = new ArrayList<>();
        // The loop starts all calls before it reads a response.
        new Call<>(new Signal(), abort -> {
            grants.forEach(unused -> burst.add(linked.acquireAsync(name, LONG.shared())));
            return CompletableFuture.completedFuture(null);
        }).await();
        server.awaitWaiters(name, burst.size());
        List<String> calls = link.takeCalls();
        assertFalse(calls.contains("sessions"));
        assertTrue(Collections.frequency(calls, "acquire") > burst.size());
        rival.close();
        for (CompletableFuture<Grant> grant : burst) {
            grant.get().close();
        }
    }

    @Test
    void batchOfRenewalsFindsAForceRelease() throws Exception {
        List<Grant> grants = new ArrayList<>();
        for (int i = 0; i < 20; i++) {
            grants.add(linked.lock(name + i, Duration.ofSeconds(4)));
        }
        Grant taken = grants.remove(10);
        server.forceRelease(name + 10, taken.token());
        eventually(() -> !taken.isHeld() && link.calls.contains("renewals"));
        assertEquals(Reason.TAKEN, assertThrows(LockLostException.class, taken::close).reason());
        grants.forEach(Grant::close);
    }

    @Test
    void eachShardHasItsOwnSessions() throws Exception {
        try (Server sharded = new Server(null); LatchkeyClient own = LatchkeyClient.create(sharded.address)) {
            sharded.awaitReuse();
            String stale = cycle(own, "a", LONG);
            sharded.split("m");
            // The session has stayed on one of the shards, and the other rejects it.
            assertNotEquals(List.of(stale, stale), List.of(cycle(own, "a", LONG), cycle(own, "z", LONG)));
            List<String> sessions = List.of(cycle(own, "a", LONG), cycle(own, "z", LONG));
            assertNotEquals(sessions.get(0), sessions.get(1));
            assertEquals(sessions, List.of(cycle(own, "a", LONG), cycle(own, "z", LONG)));
        }
    }

    private void waitBehindARival(LatchkeyClient own) throws Exception {
        Grant rival = client.lock(name, LONG);
        CompletableFuture<Grant> waiter = own.acquireAsync(name, LONG);
        server.awaitWaiters(name, 1);
        rival.close();
        waiter.get().close();
    }

    private void expectEvents(String... expected) throws InterruptedException {
        for (String event : expected) {
            assertEquals(event, events.take());
        }
    }
}
