package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.List;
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
    void blockThatExitsNeitherHangsNorReleases() throws Exception {
        for (String form : List.of("close", "interrupt", "async")) {
            Jvm.run(List.of(Jvm.JAVA, "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"),
                    Exiting.class.getName(), server.address, name + form, form));
            assertEquals(1, server.tokens(name + form, "holders").size(), form);
        }
    }

    @Test
    void renewalsOfAClosedClientDoNotKeepTheProcessAlive() throws Exception {
        Jvm.run(List.of(Jvm.JAVA, "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"),
                Leaking.class.getName(), server.address, name));
        assertEquals(1, server.tokens(name, "holders").size());
    }

    static final class Leaking {
        /** Takes an endpoint and a name. */
        public static void main(String[] args) throws Exception {
            try (LatchkeyClient client = LatchkeyClient.create(args[0])) {
                client.lock(args[1], Duration.ofMinutes(2));
            }
        }
    }

    static final class Exiting {
        /** Takes an endpoint, a name, and the hook's action for a leader or "async" for a holder. */
        public static void main(String[] args) throws Exception {
            LatchkeyClient client = LatchkeyClient.create(args[0]);
            Thread main = Thread.currentThread();
            Runtime.getRuntime().addShutdownHook(new Thread(!args[2].equals("interrupt") ? client::close
                    : new FutureTask<>(() -> {
                        main.interrupt();
                        main.join();
                        return null;
                    })));
            if (args[2].equals("async")) {
                client.withLockAsync(args[1], Duration.ofMinutes(2), grant -> {
                    System.exit(0);
                    return null;
                }).get();
            }
            client.lead(args[1], "", Duration.ofMinutes(2), term -> {
                System.exit(0);
                return null;
            });
        }
    }
}
