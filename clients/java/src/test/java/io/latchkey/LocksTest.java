package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

class LocksTest extends WithServer {
    @Test
    void exclusive() throws Exception {
        Grant first = client.lock(name, LONG.clientId("first").metadata("caf\u00e9"));
        assertEquals(List.of(new Holder("first", first.token(), "caf\u00e9")), client.holders(name));
        assertEquals(Optional.empty(), client.tryLock(name, LONG, Duration.ZERO));
        assertEquals(Optional.empty(), client.tryLock(name, LONG, Duration.ofMillis(50)));
        assertEquals(List.of(), server.tokens(name, "waiters"));
        Job<Grant> second = Job.start(() -> client.lock(name, LONG));
        long token = server.awaitWaiters(name, 1).get(0);
        first.close();
        first.close();
        assertFalse(first.isHeld());
        assertEquals(Duration.ZERO, first.remaining());
        assertThrows(LockLostException.class, first::check);
        assertEquals(token, second.get().token());
        assertTrue(second.get().remaining().compareTo(Duration.ofSeconds(114)) <= 0, "5% are reserved for drift");
    }

    @Test
    void sharedAndSemaphore() throws Exception {
        client.lock(name, LONG.shared());
        client.lock(name, LONG.shared());
        assertEquals(2, client.holders(name).size());
        assertTrue(client.tryLock(name, LONG, Duration.ZERO).isEmpty());
        String pool = name + "/../ \u00fc?%/watch";
        client.lock(pool, LONG.permits(2, 3));
        assertTrue(client.tryLock(pool, LONG.permits(2, 3), Duration.ZERO).isEmpty());
        assertTrue(client.tryLock(pool, LONG.permits(1, 3), Duration.ZERO).isPresent());
        assertEquals(2, client.holders(pool).size());
    }

    @Test
    void severalLocks() throws Exception {
        List<String> names = List.of(name + "/b", name + "/a");
        Grant busy = client.lock(name + "/b", LONG);
        assertTrue(client.tryLockAll(names, LONG, Duration.ofMillis(50)).isEmpty());
        assertEquals(List.of(), client.holders(name + "/a"));
        busy.close();
        Grant both = client.lockAll(names, LockOptions.ttl(Duration.ofSeconds(4)));
        assertThrows(IllegalStateException.class, both::token);
        assertThrows(IllegalArgumentException.class, () -> both.token(name));
        server.forceRelease(name + "/b", both.token(name + "/b"));
        eventually(() -> !both.isHeld());
        assertEquals(List.of(both.token(name + "/a")), server.tokens(name + "/a", "holders"), "until it is closed");
        assertTrue(assertThrows(LockLostException.class, both::close).getMessage().contains("force-released"));
        eventually(() -> client.holders(name + "/a").isEmpty());
    }

    @Test
    void lossInterruptsAndCallsBack() throws Exception {
        Grant grant = client.lock(name, SHORT_TTL);
        CountDownLatch called = new CountDownLatch(2);
        grant.onLoss(called::countDown);
        server.forceRelease(name, grant.token());
        grant.interruptOnLoss();
        while (!Thread.currentThread().isInterrupted()) {
            Thread.yield();
        }
        assertFalse(grant.isHeld());
        assertThrows(LockLostException.class, grant::close);
        assertFalse(Thread.interrupted(), "close clears its own interrupt");
        grant.onLoss(called::countDown);
        called.await();
    }

    @Test
    void releaseIsNoLossAndKeepsAnInterrupt() throws Exception {
        AtomicInteger losses = new AtomicInteger();
        try (Grant grant = client.lock(name, LONG)) {
            grant.onLoss(losses::incrementAndGet);
            grant.interruptOnLoss();
            Thread.currentThread().interrupt();
        }
        assertTrue(Thread.interrupted());
        assertEquals(List.of(), client.holders(name));
        assertEquals(0, losses.get());
    }

    @Test
    void waiterLeavesOnInterruptOrForceRelease() throws Exception {
        client.lock(name, LONG);
        Job<Grant> waiter = Job.start(() -> client.lock(name, LONG));
        server.awaitWaiters(name, 1);
        waiter.thread().interrupt();
        waiter.failure(InterruptedException.class);
        server.awaitWaiters(name, 0);
        waiter = Job.start(() -> client.lock(name, LONG));
        server.forceRelease(name, server.awaitWaiters(name, 1).get(0));
        waiter.failure(LockLostException.class);
    }

    @Test
    void closingTheClient() throws Exception {
        Grant grant = client.lock(name, LONG);
        Job<Grant> waiter = Job.start(() -> client.lock(name, LONG));
        server.awaitWaiters(name, 1);
        Thread.currentThread().interrupt();
        client.close();
        assertTrue(Thread.interrupted());
        assertEquals(List.of(grant.token()), server.tokens(name, "holders"));
        assertEquals(closedMessage(), waiter.failure(LatchkeyException.class).getMessage());
        assertTrue(assertThrows(LockLostException.class, grant::close).getMessage().contains("client was closed"));
        assertEquals(List.of(), server.tokens(name, "holders"));
        assertThrows(LatchkeyException.class, () -> client.lock(name, LONG));
    }

    @Test
    void deadlocks() throws Exception {
        Grant left = client.lock(name + "/left", LONG.clientId("a").shared());
        assertThrows(DeadlockException.class, () -> client.lock(name + "/left", LONG.clientId("a")));
        client.lock(name + "/left", LONG.clientId("a").shared()).close();
        client.lock(name + "/right", LONG.clientId("b"));
        Job<Grant> other = Job.start(() -> client.lock(name + "/left", LONG.clientId("b")));
        server.awaitWaiters(name + "/left", 1);
        Exception e = assertThrows(DeadlockException.class, () -> client.lock(name + "/right", LONG.clientId("a")));
        assertTrue(e.getMessage().contains("\"b\" waits for"), e::getMessage);
        left.close();
        assertTrue(other.get().isHeld());
    }

    @Test
    void threadWaitsForItsOwnPermits() throws Exception {
        LockOptions one = LONG.clientId("a").permits(1, 2);
        Grant first = client.lock(name, one);
        client.lock(name, one);
        assertThrows(DeadlockException.class, () -> client.tryLock(name, one, Duration.ofSeconds(1)));
        first.close();
        assertTrue(client.lock(name, one).isHeld());
    }

    @Test
    void rejectedRequest() {
        Exception e = assertThrows(LatchkeyException.class, () -> client.lock(name, LONG.metadata("x".repeat(5000))));
        assertTrue(e.getMessage().contains("metadata"), e::getMessage);
    }
}
