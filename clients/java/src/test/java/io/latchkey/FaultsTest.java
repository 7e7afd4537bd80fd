package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/** Faults that need access to the JVM or many locks. e2e/contract has the others. */
class FaultsTest extends WithServer {
    @Test
    void applicationCannotBlockRenewalsOrNotices() throws Exception {
        CountDownLatch unblock = new CountDownLatch(1);
        int workers = ForkJoinPool.getCommonPoolParallelism();
        CountDownLatch blocked = new CountDownLatch(workers + 1);
        Runnable block = () -> {
            blocked.countDown();
            Threads.awaitUninterruptibly(unblock, Clock.FOREVER);
        };
        try {
            for (int i = 0; i < workers; i++) {
                ForkJoinPool.commonPool().execute(block);
            }
            Grant slow = client.lock(name + "/slow", SHORT_TTL);
            slow.onLoss(block);
            server.forceRelease(name + "/slow", slow.token());
            blocked.await();
            Grant grant = client.lock(name, SHORT_TTL);
            CountDownLatch lost = new CountDownLatch(1);
            grant.onLoss(lost::countDown);
            synchronized (client) {
                synchronized (grant) {
                    assertFalse(lost.await(2500, TimeUnit.MILLISECONDS));
                    server.forceRelease(name, grant.token());
                    lost.await();
                }
            }
        } finally {
            unblock.countDown();
        }
    }

    @Test
    void poolFullOfDeadConnections() throws Exception {
        try (Link link = new Link(server.port); LatchkeyClient linked = LatchkeyClient.create(link.address)) {
            Grant busy = client.lock(name + "/busy", LONG.permits(1, 1));
            List<Job<Grant>> burst = new ArrayList<>();
            for (int i = 0; i < 40; i++) {
                burst.add(Job.start(() -> linked.lock(name + "/busy", LONG.shared())));
            }
            server.awaitWaiters(name + "/busy", burst.size());
            busy.close();
            for (Job<Grant> job : burst) {
                job.get().close();
            }
            Grant grant = linked.lock(name, SHORT_TTL);
            assertTrue(link.connections() > 10, "the test did not reach its precondition");
            link.silence();
            Thread.sleep(2500);
            grant.check();
        }
    }

    @Test
    void outageCausesNoStormOfConnections() throws Exception {
        try (Link link = new Link(server.port); LatchkeyClient linked = LatchkeyClient.create(link.address)) {
            link.down = true;
            long started = System.nanoTime();
            List<Job<List<Holder>>> queries = new ArrayList<>();
            for (int i = 0; i < 100; i++) {
                queries.add(Job.start(() -> linked.holders(name)));
            }
            Thread.sleep(2000);
            int connections = link.connections();
            long rounds = (System.nanoTime() - started) / (250 * Clock.MILLISECOND);
            assertTrue(connections <= queries.size() + 32 * rounds, connections + " connections");
            link.down = false;
            for (Job<List<Holder>> query : queries) {
                assertEquals(List.of(), query.get());
            }
        }
    }

    @Test
    void outageFailsHolderAndWaiter() throws Exception {
        try (Link link = new Link(server.port); LatchkeyClient linked =
                LatchkeyClient.builder(link.address).requestTimeout(Duration.ofSeconds(2)).build()) {
            Grant grant = linked.lock(name, SHORT_TTL);
            Job<Grant> waiter = Job.start(() -> linked.lock(name, SHORT_TTL));
            server.awaitWaiters(name, 1);
            link.down = true;
            link.silence();
            Job<List<Holder>> query = Job.start(() -> linked.holders(name));
            Grant next = client.lock(name, LONG);
            assertFalse(grant.isHeld());
            assertTrue(next.token() > grant.token());
            waiter.failure(UnavailableException.class);
            query.failure(UnavailableException.class);
            link.down = false;
            assertThrows(LockLostException.class, grant::close);
            eventually(() -> !link.hasStuckConnection()); // every abandoned attempt closes its connection
        }
    }
}
