package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;

class ShutdownTest extends WithServer {
    @Test
    void closeKeepsAnInterruptAfterAHandledLoss() throws Exception {
        ExecutorService pool = Executors.newSingleThreadExecutor();
        assertTrue(pool.submit(() -> {
            Grant grant = client.lock(name, LONG.holdAtMost(Duration.ofSeconds(1)));
            grant.interruptOnLoss();
            assertThrows(InterruptedException.class, () -> Thread.sleep(Long.MAX_VALUE));
            pool.shutdownNow();
            assertThrows(LockLostException.class, grant::close);
            return Thread.interrupted();
        }).get());
    }

    @Test
    void leaderThatExitsResigns() throws Exception {
        for (String hook : List.of("close", "interrupt")) {
            Jvm.run(List.of(Jvm.JAVA, "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"),
                    Exiting.class.getName(), server.address, name, hook));
            assertEquals(Optional.empty(), client.leader(name), hook);
        }
    }

    static final class Exiting {
        /** Takes an endpoint, an election and the shutdown hook's action. */
        public static void main(String[] args) throws Exception {
            LatchkeyClient client = LatchkeyClient.create(args[0]);
            Thread main = Thread.currentThread();
            Runtime.getRuntime().addShutdownHook(new Thread(args[2].equals("close") ? client::close
                    : new FutureTask<>(() -> {
                        main.interrupt();
                        main.join();
                        return null;
                    })));
            client.lead(args[1], "", Duration.ofMinutes(2), term -> {
                System.exit(0);
                return null;
            });
        }
    }
}
