package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;

/** Stops a child JVM with SIGSTOP. e2e/contract has the case of a holder. */
@EnabledOnOs(OS.LINUX)
class PauseTest extends WithServer {
    @Test
    void pausedWaiterReportsAnExpiryInsteadOfABusyLock() throws Exception {
        client.lock(name, LONG);
        Process child = new ProcessBuilder(Jvm.JAVA, "-XX:TieredStopAtLevel=1", "-cp",
                System.getProperty("java.class.path"), Waiter.class.getName(), server.address, name).start();
        try {
            server.awaitWaiters(name, 1);
            long deadline = Clock.now() + Waiter.WAIT.toNanos();
            signal(child, "STOP");
            server.awaitWaiters(name, 0);
            Server.eventually(() -> Clock.now() > deadline);
            signal(child, "CONT");
            assertEquals("EXPIRED", Job.start(child.inputReader()::readLine).get());
        } finally {
            child.destroyForcibly();
        }
    }

    private static void signal(Process process, String signal) throws Exception {
        Jvm.run(List.of("sh", "-c", "kill -" + signal + " " + process.pid()));
    }

    static final class Waiter {
        /** Outlasts the lease. */
        static final Duration WAIT = Duration.ofSeconds(6);

        /** Takes an endpoint and a lock name. */
        public static void main(String[] args) throws Exception {
            try (LatchkeyClient client = LatchkeyClient.create(args[0])) {
                System.out.println(client.tryLock(args[1], LockOptions.ttl(SHORT_TTL), WAIT));
            } catch (LockLostException e) {
                System.out.println(e.reason());
            }
        }
    }
}
