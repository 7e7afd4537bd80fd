package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;

class CandidateTest extends WithServer {
    private static final Duration TTL = Duration.ofMinutes(2);

    private final BlockingQueue<Long> changes = new LinkedBlockingQueue<>();

    @Test
    void stepsDownToTheEndOfTheQueue() throws Exception {
        Candidate first = client.elect(name, "a", TTL, token -> changes.add(token.orElse(0)));
        assertEquals(first.awaitLeadership(), changes.take());
        Candidate second = client.elect(name, "b", TTL);
        long queued = server.awaitWaiters(name, 1).get(0);
        second.stepDown();
        assertEquals(OptionalLong.empty(), second.awaitLeadership(Duration.ofMillis(10)));
        first.stepDown();
        assertFalse(first.isLeader());
        assertEquals(queued, second.awaitLeadership());
        assertEquals(0, changes.take());
        second.close();
        second.close();
        assertThrows(LatchkeyException.class, second::awaitLeadership);
        assertEquals(first.awaitLeadership(), changes.take());
        client.close();
        assertEquals(0, changes.take());
        assertEquals(List.of(), server.tokens(name, "holders"));
        assertThrows(LatchkeyException.class, first::awaitLeadership);
        assertEquals(Optional.empty(), first.failure().or(second::failure));
        assertThrows(LatchkeyException.class, () -> client.elect(name, "", TTL));
    }

    @Test
    void callbackThatThrowsGetsTheNextTerm() throws Exception {
        client.elect(name, "", SHORT_TTL, token -> {
            changes.add(token.orElse(0));
            throw new IllegalStateException("the callback throws");
        });
        long first = changes.take();
        server.forceRelease(name, first);
        assertEquals(0, changes.take());
        assertTrue(changes.take() > first);
    }

    @Test
    void callbackCanStepDownAndClose() throws Exception {
        CompletableFuture<Candidate> self = new CompletableFuture<>();
        self.complete(client.elect(name, "", TTL, token -> {
            if (changes.size() < 2) {
                token.ifPresent(unused -> self.join().stepDown());
            } else {
                self.join().close();
            }
            changes.add(token.orElse(0));
        }));
        eventually(() -> changes.size() == 4);
        assertEquals(List.of(1, 0, 1, 0), changes.stream().map(Long::signum).toList());
        eventually(() -> client.leader(name).isEmpty());
    }

    @Test
    void permanentErrorEndsIt() throws Exception {
        Candidate candidate = client.elect(name, "", Duration.ofDays(4000));
        CompletableFuture<LatchkeyException> told = new CompletableFuture<>();
        candidate.onFailure(told::complete);
        assertEquals(assertThrows(LatchkeyException.class, candidate::awaitLeadership), told.get());
        assertEquals(Optional.of("invalid_argument"), candidate.failure().orElseThrow().errorCode());
    }
}
