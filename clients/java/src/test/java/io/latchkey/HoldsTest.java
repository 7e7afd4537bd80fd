package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Tests the bounds and the events of a hold. e2e/contract has the cases that all clients share. */
class HoldsTest extends WithServer {
    private static final Duration BOUND = Duration.ofMillis(500);

    private final BlockingQueue<String> events = new LinkedBlockingQueue<>();

    private Link link;

    @AfterEach
    void closeLink() throws IOException {
        client.close();
        link.close();
    }

    /** The server rejects each minimum, so the client keeps it. */
    @BeforeEach
    void listen() throws IOException {
        client.close();
        link = new Link(server.port);
        link.rejectsMinimum = true;
        client = LatchkeyClient.builder(link.address).listener(new ContractWorker.Printer(event -> {
            if (event.contains(name)) {
                events.add(event.replace(name, "x").replaceAll(" [0-9]+", ""));
            }
        })).build();
    }

    @Test
    void holderThatHangsIsToldAndReplaced() throws Exception {
        Grant grant = client.lock(name, LONG.holdAtMost(BOUND));
        assertTrue(grant.remaining().compareTo(BOUND) <= 0);
        Semaphore hang = new Semaphore(0);
        grant.onLoss(hang::acquireUninterruptibly);
        client.lock(name, LONG).close();
        assertTrue(hang.hasQueuedThreads());
        hang.release();
        assertTrue(assertThrows(LockLostException.class, grant::close).holdLimitReached());
        expect("acquired x", "lost x hold_limit", "acquired x", "released x");
    }

    @Test
    void equalBoundsEndWithARelease() throws Exception {
        Duration bound = Duration.ofSeconds(1);
        long started = Clock.now();
        client.lock(name, LONG.holdAtLeast(bound).holdAtMost(bound)).closeAsync().cancel(true);
        client.close();
        assertTrue(Clock.now() - started >= bound.toNanos());
        assertEquals(List.of(), server.tokens(name, "holders"));
        expect("acquired x", "released x");
    }

    @Test
    void lossEndsTheShortestHold() throws Exception {
        Grant grant = client.lock(name, LockOptions.ttl(SHORT_TTL).holdAtLeast(Duration.ofSeconds(90)));
        CompletableFuture<Void> closed = grant.closeAsync();
        server.forceRelease(name, grant.token());
        closed.get();
        expect("acquired x", "lost x taken");
    }

    @Test
    void termsAndSetsHaveEvents() throws Exception {
        client.lead(name, "", Duration.ofMinutes(1), term -> 0);
        Grant set = client.lockAll(List.of(name + "a", name + "b"), LONG);
        client.tryLock(name + "a", LONG, Duration.ZERO);
        set.close();
        expect("acquired x", "released x", "acquired xa", "acquired xb", "acquire_failed xa", "released xa",
                "released xb");
    }

    @Test
    void blockedListenerHasABoundedQueue() throws Exception {
        AtomicInteger count = new AtomicInteger();
        Events<AtomicInteger> queue = new Events<>(count);
        Semaphore hang = new Semaphore(0);
        queue.send(unused -> hang.acquireUninterruptibly());
        eventually(hang::hasQueuedThreads);
        for (int i = 0; i < 2 * Events.CAPACITY; i++) {
            queue.send(AtomicInteger::incrementAndGet);
        }
        hang.release();
        eventually(() -> count.get() >= Events.CAPACITY);
        queue.flush();
        assertEquals(Events.CAPACITY, count.get());
    }

    private void expect(String... expected) throws Exception {
        client.close();
        eventually(() -> events.size() >= expected.length);
        assertEquals(List.of(expected), List.copyOf(events));
    }
}
