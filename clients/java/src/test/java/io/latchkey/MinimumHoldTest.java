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
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class MinimumHoldTest extends WithServer {
    private static final LockOptions HOUR = LONG.holdAtLeast(Duration.ofHours(1));

    @BeforeEach
    void awaitSupport() throws Exception {
        server.awaitMinimumHolds(name);
    }

    @Test
    void grantWhoseResponseIsLostKeepsNoMinimum() throws Exception {
        List<String> names = List.of(name + "a", name + "b");
        for (boolean cancel : List.of(true, false)) {
            try (Link link = new Link(server.port); LatchkeyClient own = LatchkeyClient.create(link.address)) {
                link.dropGrants = true;
                var future = own.acquireAllAsync(names, HOUR);
                eventually(link::hasStuckConnection);
                if (cancel) {
                    future.cancel(false);
                }
            }
            client.tryLockAll(names, LONG, Duration.ZERO).orElseThrow().close();
        }
    }

    @Test
    void warnsOfAMinimumThatItCannotLift() throws Exception {
        try (Logs logs = new Logs(); Link link = new Link(server.port);
                LatchkeyClient own = LatchkeyClient.builder(link.address).requestTimeout(SHORT_TTL).build()) {
            link.dropGrants = true;
            var future = own.acquireAsync(name, LockOptions.ttl(SHORT_TTL).holdAtLeast(Duration.ofHours(1)));
            eventually(link::hasStuckConnection);
            link.down = true;
            link.silence();
            future.cancel(false);
            logs.await("WARNING", "cannot release", name);
            assertEquals(1, logs.count(name, "holdAtLeast"));
        }
    }

    @Test
    void cancelledWaiterLiftsNoOtherMinimum() throws Exception {
        try (LatchkeyClient own = LatchkeyClient.create(server.address)) {
            own.acquireAsync(name, HOUR.clientId("job")).thenAccept(Grant::close).get();
            own.acquireAsync(name, HOUR.clientId("job"));
            server.awaitWaiters(name, 1);
        }
        assertEquals(Optional.empty(), client.tryLock(name, LONG, Duration.ZERO));
    }

    @Test
    void shutdownNowAndCloseReturnAtOnce() throws Exception {
        ExecutorService pool = Executors.newSingleThreadExecutor(Threads.daemons("test"));
        LatchkeyClient own = LatchkeyClient.create(server.address);
        CountDownLatch working = new CountDownLatch(1);
        pool.submit(() -> {
            try (Grant grant = own.lock(name, HOUR)) {
                working.countDown();
                Thread.sleep(Long.MAX_VALUE);
                return grant.token();
            }
        });
        working.await();
        pool.shutdownNow();
        assertTrue(pool.awaitTermination(10, TimeUnit.SECONDS));
        own.lockAll(List.of(name + "a", name + "b"), HOUR);
        Job.start(Executors.callable(own::close)).get();
        for (String suffix : List.of("", "a", "b")) {
            assertEquals(Optional.empty(), client.tryLock(name + suffix, LONG, Duration.ZERO));
        }
    }

    @Test
    void sigtermEndsTheProcessAndNotTheMinimum() throws Exception {
        Process child = new ProcessBuilder(Jvm.JAVA, "-XX:TieredStopAtLevel=1", "-cp",
                System.getProperty("java.class.path"), Child.class.getName(), server.address, name).start();
        try {
            assertEquals("held", Job.start(child.inputReader()::readLine).get());
            child.destroy();
            assertTrue(child.waitFor(10, TimeUnit.SECONDS));
            assertEquals(Optional.empty(), client.tryLock(name, LONG, Duration.ZERO));
        } finally {
            child.destroyForcibly();
        }
    }

    @Test
    void fallbackWaitsButKeepsNoOtherLockOrWaiter() throws Exception {
        try (Link link = new Link(server.port); LatchkeyClient own = LatchkeyClient.create(link.address)) {
            link.rejectsMinimum = true;
            Grant kept = own.lock(name, LockOptions.ttl(SHORT_TTL).holdAtLeast(Duration.ofSeconds(50)));
            Grant other = own.lock(name + "other", LONG);
            Job<Grant> waiter = Job.start(() -> own.lock(name, HOUR));
            server.awaitWaiters(name, 1);
            Job<Object> closing = Job.start(Executors.callable(own::close));
            waiter.failure(LatchkeyException.class);
            server.awaitWaiters(name, 0);
            assertThrows(LockLostException.class, other::close);
            client.lock(name + "other", LONG).close();
            assertFalse(closing.task().isDone());
            assertEquals(List.of(kept.token()), server.tokens(name, "holders"));
            server.forceRelease(name, kept.token());
            closing.get();
        }
    }

    static final class Child {
        /** Takes an endpoint and a lock name. */
        public static void main(String[] args) throws Exception {
            LatchkeyClient client = LatchkeyClient.create(args[0]);
            Runtime.getRuntime().addShutdownHook(new Thread(client::close));
            client.lock(args[1], HOUR);
            System.out.println("held");
            Thread.sleep(Long.MAX_VALUE);
        }
    }
}
