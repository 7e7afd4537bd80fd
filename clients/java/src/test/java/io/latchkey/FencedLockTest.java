package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

class FencedLockTest extends WithServer {
    @Test
    void reentrantPerThread() throws Exception {
        FencedLock lock = client.newLock(name, LONG);
        assertThrows(IllegalMonitorStateException.class, lock::grant);
        lock.lock();
        assertTrue(lock.tryLock());
        assertFalse(Job.start(lock::tryLock).get());
        assertFalse(Job.start(() -> lock.tryLock(20, TimeUnit.MILLISECONDS)).get());
        assertThrows(DeadlockException.class, client.newLock(name, LONG)::lock);
        lock.unlock();
        assertEquals(List.of(lock.grant().token()), server.tokens(name, "holders"));
        lock.unlock();
        assertEquals(List.of(), client.holders(name));
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
    }

    @Test
    void lockIgnoresAnInterruptAndKeepsItsPosition() throws Exception {
        FencedLock lock = client.newLock(name, LONG);
        lock.lockInterruptibly();
        Job<Long> waiter = Job.start(() -> {
            lock.lock();
            assertTrue(Thread.interrupted());
            return lock.grant().token();
        });
        long token = server.awaitWaiters(name, 1).get(0);
        waiter.thread().interrupt();
        lock.unlock();
        assertEquals(token, waiter.get());
    }

    @Test
    void usableAfterALoss() throws Exception {
        FencedLock lock = client.newLock(name, LockOptions.ttl(SHORT_TTL));
        lock.lock();
        server.forceRelease(name, lock.grant().token());
        eventually(() -> !lock.grant().isHeld());
        assertThrows(LockLostException.class, lock::lock);
        assertThrows(LockLostException.class, lock::unlock);
        assertTrue(lock.tryLock());
    }

    @Test
    void staysHeldIfItsThreadEnds() throws Exception {
        try (Logs logs = new Logs()) {
            assertTrue(Job.start(client.newLock(name, LockOptions.ttl(SHORT_TTL))::tryLock).get());
            System.gc();
            logs.await("WARNING", name, "has ended");
            assertFalse(client.newLock(name, LONG).tryLock(SHORT_TTL.toSeconds() + 1, TimeUnit.SECONDS));
            assertEquals(1, logs.count(name));
        }
    }

    @Test
    void lossIsReportedOnceWithoutAnUnlock() throws Exception {
        FencedLock lock = client.newLock(name, LockOptions.ttl(SHORT_TTL));
        lock.lock();
        server.forceRelease(name, lock.grant().token());
        eventually(() -> !lock.grant().isHeld());
        assertThrows(LockLostException.class, lock::lock);
        assertTrue(lock.tryLock());
        lock.grant().check();
        lock.unlock();
        assertEquals(List.of(), client.holders(name));
        assertThrows(LockLostException.class, lock::unlock, "an outer block must not pass for exclusive");
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
    }

    @Test
    void secondInstanceAfterAWaiterForTheFirst() throws Exception {
        name += "/nested";
        for (List<LockOptions> modes : List.of(List.of(LONG.shared(), LONG),
                List.of(LONG.permits(1, 3), LONG.permits(3, 3)))) {
            FencedLock first = client.newLock(name, modes.get(0));
            FencedLock second = client.newLock(name, modes.get(0));
            first.lock();
            second.lock();
            second.unlock();
            Job<Grant> writer = Job.start(() -> client.lock(name, modes.get(1)));
            server.awaitWaiters(name, 1);
            assertThrows(DeadlockException.class, () -> second.tryLock(10, TimeUnit.SECONDS));
            first.unlock();
            writer.get().close();
        }
    }

    @Test
    void waitForAnotherHoldersPermitIsNoDeadlock() throws Exception {
        LockOptions one = LONG.permits(1, 2);
        client.lock(name, one);
        client.newLock(name, one).lock();
        Job.start(() -> client.lock(name, one));
        server.awaitWaiters(name, 1);
        assertFalse(client.newLock(name, one).tryLock(500, TimeUnit.MILLISECONDS));
    }

    @Test
    void isHeldByCurrentThreadReportsALoss() throws Exception {
        FencedLock lock = client.newLock(name, LONG.holdAtMost(Duration.ofMillis(700)));
        for (int i = 0; i < 3; i++) {
            lock.lock();
            assertTrue(lock.isHeldByCurrentThread());
            assertFalse(Job.start(lock::isHeldByCurrentThread).get());
            eventually(() -> !lock.isHeldByCurrentThread());
        }
    }
}
