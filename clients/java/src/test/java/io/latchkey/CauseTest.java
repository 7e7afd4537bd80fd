package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.latchkey.LockLostException.Reason;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;

/** A loss names its true cause, and ends no other lock. */
class CauseTest extends WithServer {
    private static final Duration TTL = Duration.ofSeconds(4);
    private static final List<Reason> REASONS = List.of(Reason.TAKEN, Reason.EXPIRED);

    @Test
    void holder() throws Exception {
        for (Reason reason : REASONS) {
            Grant grant = client.lock(name, TTL);
            remove("holders", reason);
            assertEquals(reason, awaitLoss(grant));
        }
    }

    @Test
    void leader() throws Exception {
        BlockingQueue<Grant> terms = new LinkedBlockingQueue<>();
        Job.start(() -> client.lead(name, "", TTL, term -> {
            terms.add(term);
            Thread.sleep(Long.MAX_VALUE);
            return null;
        }));
        for (Reason reason : REASONS) {
            Grant term = terms.take();
            remove("holders", reason);
            assertEquals(reason, awaitLoss(term));
        }
    }

    @Test
    void waiter() throws Exception {
        client.lock(name, LONG);
        for (Reason reason : REASONS) {
            Job<Grant> waiter = Job.start(() -> client.lock(name, LONG));
            server.awaitWaiters(name, 1);
            remove("waiters", reason);
            assertEquals(reason, waiter.failure(LockLostException.class).reason());
        }
    }

    @Test
    void waitingCandidate() throws Exception {
        client.lock(name, LONG);
        BlockingQueue<Throwable> failures = new LinkedBlockingQueue<>();
        LatchkeyListener listener = new LatchkeyListener() {
            @Override
            public void acquireFailed(String election, Duration waited, Optional<Throwable> cause) {
                failures.add(cause.orElseThrow());
            }
        };
        try (LatchkeyClient own = LatchkeyClient.builder(server.address).listener(listener).build()) {
            own.elect(name, "", Duration.ofMinutes(2));
            for (Reason reason : REASONS) {
                server.awaitWaiters(name, 1);
                remove("waiters", reason);
                assertEquals(reason, assertInstanceOf(LockLostException.class, failures.take()).reason());
            }
        }
    }

    /** The client renews through the first lock of a set, and monitors the others. */
    @Test
    void otherLocksOfASetAreRenewedUntilItIsClosed() throws Exception {
        LockOptions options = LockOptions.ttl(SHORT_TTL).clientId("worker");
        for (List<String> order : List.of(List.of(name + "a", name + "b"), List.of(name + "b", name + "a"))) {
            String taken = order.get(0);
            String kept = order.get(1);
            Grant both = client.lockAll(order, options);
            server.forceRelease(taken, both.token(taken));
            assertEquals(Reason.TAKEN, awaitLoss(both));
            assertEquals(Optional.empty(), client.tryLock(kept, LONG, SHORT_TTL.plusSeconds(1)));
            assertThrows(DeadlockException.class, () -> client.lock(kept, options));
            client.lock(taken, options).close();
            assertThrows(LockLostException.class, both::close);
            client.lock(kept, LONG).close();
        }
    }

    private void remove(String role, Reason reason) throws Exception {
        if (reason == Reason.TAKEN) {
            server.forceRelease(name, server.tokens(name, role).get(0));
        } else {
            server.revokeLease(name, role);
        }
    }

    private static Reason awaitLoss(Grant grant) throws Exception {
        eventually(() -> !grant.isHeld());
        return assertThrows(LockLostException.class, grant::check).reason();
    }
}
