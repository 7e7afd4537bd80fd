package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;

class LeakTest extends WithServer {
    @Test
    void collectedGrantIsReportedAndStaysHeld() throws Exception {
        try (Logs logs = new Logs()) {
            CountDownLatch lost = new CountDownLatch(1);
            client.lock(name + "Closed", LONG).close();
            client.lock(name + "Blocking", LONG.clientId("worker")).onLoss(lost::countDown);
            client.acquireAsync(name + "Async", LONG);
            for (String lock : List.of(name + "Blocking", name + "Async")) {
                eventually(() -> {
                    System.gc();
                    return logs.count("WARNING", "garbage collected", lock) == 1;
                });
                assertEquals(Optional.empty(), client.tryLock(lock, LONG, Duration.ZERO));
            }
            assertEquals(0, logs.count(name + "Closed"));
            client.close();
            lost.await();
        }
    }
}
