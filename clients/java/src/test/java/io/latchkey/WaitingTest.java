package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** A waiter keeps its queue position until it gives up, and no longer. */
class WaitingTest extends WithServer {
    private Link link;
    private LatchkeyClient linked;
    private Grant busy;

    @BeforeEach
    void occupy() throws Exception {
        link = new Link(server.port);
        busy = client.lock(name, LONG);
    }

    @AfterEach
    void unlink() throws Exception {
        linked.close();
        link.close();
    }

    @Test
    void survivesClosedConnectionsFromTheStart() throws Exception {
        linked = LatchkeyClient.create(link.address);
        String free = "a-" + name;
        Job<Grant> waiter = Job.start(() -> linked.lockAll(List.of(free, name), LONG));
        long second = server.awaitWaiters(name, 1).get(0);
        long first = server.tokens(free, "holders").get(0);
        link.dropAcquires = true;
        link.reset();
        Thread.sleep(200); // the server withdraws the attempt
        link.dropAcquires = false;
        link.reset();
        busy.close();
        assertEquals(first, waiter.get().token(free));
        assertEquals(second, waiter.get().token(name));
    }

    @Test
    void replacedAttemptsCloseTheirConnections() throws Exception {
        Job<Grant> waiter = waitWithFrequentAttempts();
        long token = server.awaitWaiters(name, 1).get(0);
        awaitAcquires(4);
        eventually(() -> link.waiting() == 2);
        busy.close();
        assertEquals(token, waiter.get().token());
    }

    @Test
    void timeLimitHoldsOnADeadConnection() throws Exception {
        linked = LatchkeyClient.builder(link.address).requestTimeout(Duration.ofSeconds(3)).build();
        link.dropAcquires = true;
        Job<Optional<Grant>> waiter = Job.start(() -> linked.tryLock(name, LONG, Duration.ofMillis(1500)));
        eventually(() -> link.acquires.get() >= 2);
        link.dropAcquires = false;
        assertTrue(waiter.get().isEmpty());
        server.awaitWaiters(name, 0);
    }

    @Test
    void leavesTheQueueAfterALongOutage() throws Exception {
        linked = LatchkeyClient.builder(link.address).requestTimeout(Duration.ofSeconds(2)).build();
        Job<Grant> waiter = Job.start(() -> linked.lock(name, LONG));
        server.awaitWaiters(name, 1);
        link.down = true;
        link.silence();
        waiter.thread().interrupt();
        waiter.failure(InterruptedException.class);
        Thread.sleep(2200);
        assertEquals(1, server.tokens(name, "waiters").size(), "the test did not reach its precondition");
        link.down = false;
        server.awaitWaiters(name, 0);
    }

    private Job<Grant> waitWithFrequentAttempts() {
        linked = LatchkeyClient.builder(link.address).refresh(150 * Clock.MILLISECOND).build();
        return Job.start(() -> linked.lock(name, LONG));
    }

    private void awaitAcquires(int more) throws Exception {
        int target = link.acquires.get() + more;
        eventually(() -> link.acquires.get() >= target);
    }
}
