package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class HandshakesTest {
    @Test
    void checksThatKeepHangingTakeThreadsEverMoreSlowly() throws Exception {
        int count = 20;
        long stall = 20 * Clock.MILLISECOND;
        Handshakes handshakes = new Handshakes(1, stall);
        Semaphore hang = new Semaphore(0);
        long started = Clock.now();
        try {
            for (int i = 0; i < count; i++) {
                handshakes.execute(hang::acquireUninterruptibly, i);
            }
            Server.eventually(() -> hang.getQueueLength() == count);
            assertTrue(Clock.now() - started > 4 * count * stall);
        } finally {
            hang.release(count);
        }
    }
}
