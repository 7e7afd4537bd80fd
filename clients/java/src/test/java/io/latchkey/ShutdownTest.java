package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;

class ShutdownTest extends WithServer {
    @Test
    void workerThatRestoresItsInterruptFlagOutlivesALoss() throws Exception {
        Grant grant = client.lock(name, LONG);
        Job<Boolean> worker = Job.start(() -> {
            grant.interruptOnLoss();
            assertThrows(InterruptedException.class, () -> Thread.sleep(Long.MAX_VALUE));
            Thread.currentThread().interrupt();
            assertThrows(LockLostException.class, grant::close);
            return Thread.interrupted();
        });
        Server.eventually(() -> worker.thread().getState() == Thread.State.TIMED_WAITING);
        client.close();
        assertFalse(worker.get());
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
