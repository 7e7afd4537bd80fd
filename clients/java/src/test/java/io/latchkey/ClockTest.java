package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.OptionalLong;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;

class ClockTest {
    private final AtomicLong monotonic = new AtomicLong(-5 * Clock.SECOND);
    private final AtomicLong wall = new AtomicLong(1_700_000_000 * Clock.SECOND);
    private final AtomicLong uptime = new AtomicLong(100 * Clock.SECOND);

    @Test
    void countsASuspendButNoAdjustment() {
        Clock clock = new Clock(monotonic::get, wall::get, () -> OptionalLong.of(uptime.get()));
        advance(1, monotonic, wall, uptime);
        assertEquals(Clock.SECOND, clock.read());
        advance(60, wall);
        assertEquals(Clock.SECOND, clock.read());
        advance(-3600, wall);
        assertEquals(Clock.SECOND, clock.read());
        advance(30, wall, uptime);
        assertEquals(31 * Clock.SECOND, clock.read());
    }

    @Test
    void countsEveryForwardJumpWithoutUptime() {
        Clock clock = new Clock(monotonic::get, wall::get, OptionalLong::empty);
        advance(30, wall);
        assertEquals(30 * Clock.SECOND, clock.read());
        advance(-60, wall);
        advance(1, monotonic, wall);
        assertEquals(31 * Clock.SECOND, clock.read());
    }

    private static void advance(long seconds, AtomicLong... clocks) {
        for (AtomicLong clock : clocks) {
            clock.addAndGet(seconds * Clock.SECOND);
        }
    }
}
