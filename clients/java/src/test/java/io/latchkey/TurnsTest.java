package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;

class TurnsTest {
    /** Makes each time a percentage of the TTL. */
    private static final long TTL = 100;

    @Test
    void lastTurnFollowsTheLongestOutageAndEndsBeforeTheLoss() {
        Turns turns = new Turns(25, TTL);
        assertEquals(List.of(30L, 55L, 85L), LongStream.range(25, 95).filter(turns::take).boxed().toList());
        assertEquals(95, 85 + turns.patience());
    }

    @Test
    void missedTurnsNeitherAccumulateNorShiftTheSchedule() {
        Turns turns = new Turns(0, TTL);
        assertTrue(turns.take(100));
        assertFalse(turns.take(100));
        assertEquals(120, turns.next());
    }

    @Test
    void otherRequestsHaveNoTurns() {
        assertFalse(Turns.none().take(Clock.FOREVER));
    }
}
