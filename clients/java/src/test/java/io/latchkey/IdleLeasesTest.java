package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.nio.charset.StandardCharsets;
import org.junit.jupiter.api.Test;

class IdleLeasesTest {
    private static final long TTL = 100;

    private final IdleLeases idle = new IdleLeases();

    @Test
    void takesTheNewestLeaseOfTheTtlAndSpan() {
        idle.put(lease("old", "a/", "b", 0), 0);
        idle.put(lease("new", "a/", "b", 0), 0);
        idle.put(lease("last", "b", "", 0), 0);
        assertNull(idle.take("a", TTL + 1, 0));
        assertNull(idle.take("A", TTL, 0));
        assertEquals("last", idle.take("\u00e9", TTL, 0).id());
        assertEquals("new", idle.take("a", TTL, 0).id());
        assertEquals("old", idle.take("a", TTL, 0).id());
        assertNull(idle.take("a", TTL, 0));
    }

    @Test
    void dropsALeaseAfterFortyPercentOfItsTtl() {
        idle.put(lease("fresh", "", "", 1), 1);
        idle.put(lease("stale", "", "", 0), 1);
        assertEquals("fresh", idle.take("a", TTL, 40).id());
        assertNull(idle.take("a", TTL, 0));
    }

    @Test
    void boundsItsLeases() {
        for (int i = 0; i <= IdleLeases.MAX_LEASES; i++) {
            idle.put(lease("a", "", "", 0), 0);
        }
        for (int i = 0; i < IdleLeases.MAX_LEASES; i++) {
            assertNotNull(idle.take("a", TTL, 0));
        }
        assertNull(idle.take("a", TTL, 0));
    }

    @Test
    void staleGroupsMakeRoom() {
        for (int i = 0; i < IdleLeases.MAX_GROUPS; i++) {
            idle.put(lease("a", "a" + i, "b", 0), 0);
        }
        idle.put(lease("dropped", "z", "", 0), 0);
        assertNull(idle.take("z", TTL, 0));
        idle.put(lease("kept", "z", "", TTL), TTL);
        assertEquals("kept", idle.take("z", TTL, TTL).id());
    }

    private static Lease lease(String id, String start, String end, long renewed) {
        Span span = new Span(start.getBytes(StandardCharsets.UTF_8), end.getBytes(StandardCharsets.UTF_8));
        return new Lease(id, null, TTL, TTL, span, 0, renewed);
    }
}
