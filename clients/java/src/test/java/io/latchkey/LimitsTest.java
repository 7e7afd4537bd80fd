package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;

class LimitsTest extends WithServer {
    private static final Duration TTL = Duration.ofMinutes(2);

    @Test
    void oversizedValueEndsACampaign() throws Exception {
        for (int kibibytes : List.of(600, 16_000)) {
            String value = "x".repeat(kibibytes << 10);
            expectTooLarge(Job.start(() -> client.lead(name, value, TTL, Grant::token)));
        }
        expectTooLarge(Job.start(() -> client.elect(name, "x".repeat(2200 << 10), TTL).awaitLeadership()));
    }

    @Test
    void oversizedNameEndsAnObserver() {
        expectTooLarge(Job.start(() -> {
            client.observeLeader("x".repeat(1100 << 10), leader -> { });
            return null;
        }));
    }

    @Test
    void minimumAboveTheServersLimitIsLogged() throws Exception {
        try (Logs logs = new Logs()) {
            Grant grant = client.lock(name, LockOptions.ttl(SHORT_TTL).holdAtLeast(Duration.ofDays(366)));
            server.forceRelease(name, grant.token()); // lets the client close
            logs.await("WARNING", name, "holdAtLeast", "365 days");
        }
    }

    static void expectTooLarge(Job<?> job) {
        LatchkeyException failure = job.failure(LatchkeyException.class);
        assertEquals(LatchkeyException.class, failure.getClass());
        assertTrue(failure.getMessage().contains("too large"), failure::getMessage);
    }
}
