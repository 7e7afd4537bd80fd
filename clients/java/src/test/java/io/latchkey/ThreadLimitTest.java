package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.io.TempDir;

/** Lowers RLIMIT_NPROC of a child JVM, so that it cannot start any thread. */
@EnabledOnOs(OS.LINUX)
class ThreadLimitTest extends WithServer {
    @Test
    void acquiresRenewsAndReportsALoss(@TempDir Path dir) throws Exception {
        String classpath = Jvm.copy(dir, Jvm.RUNTIME) + File.pathSeparator + Jvm.copy(dir, List.of(Child.class));
        Process child = new ProcessBuilder(unprivileged(Jvm.JAVA, "-Xlog:disable", "-XX:+UseSerialGC",
                "-XX:-UsePerfData", "-XX:TieredStopAtLevel=1", "-cp", classpath, Child.class.getName(), server.address,
                name)).directory(dir.toFile()).redirectError(dir.resolve("log").toFile()).start();
        try {
            Callable<String> line = () -> {
                String text = Job.start(child.inputReader()::readLine).get();
                return text == null ? Files.readString(dir.resolve("log")) : text;
            };
            assertEquals("ready", line.call());
            String pid = "--pid=" + child.pid();
            String usual = Jvm.run(unprivileged("prlimit", pid, "--nproc", "--noheadings", "--output=SOFT")).strip();
            Jvm.run(unprivileged("prlimit", pid, "--nproc=1:"));
            child.getOutputStream().close();
            assertEquals("renewed", line.call());
            server.forceRelease(name, server.tokens(name, "holders").get(0));
            assertEquals("lost", line.call());
            eventually(() -> Files.readString(dir.resolve("log")).contains("campaigning again"));
            Jvm.run(unprivileged("prlimit", pid, "--nproc=" + usual + ":"));
            assertEquals("led", line.call());
        } finally {
            child.destroyForcibly();
        }
    }

    /** The limit does not apply to root. */
    private static List<String> unprivileged(String... command) {
        List<String> prefix = System.getProperty("user.name").equals("root")
                ? List.of("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups") : List.of();
        return Stream.concat(prefix.stream(), Stream.of(command)).toList();
    }

    static final class Child {
        /** Takes an endpoint and a lock name. The limit is set when the input ends. */
        public static void main(String[] args) throws Exception {
            Duration ttl = Duration.ofSeconds(3);
            try (LatchkeyClient client = LatchkeyClient.create(args[0])) {
                System.out.println("ready");
                System.in.read();
                Grant grant = client.lock(args[1], ttl);
                CountDownLatch lost = new CountDownLatch(1);
                grant.onLoss(lost::countDown);
                Duration previous;
                do {
                    previous = grant.remaining();
                    Thread.sleep(10);
                    grant.check();
                } while (grant.remaining().compareTo(previous) <= 0);
                System.out.println("renewed");
                lost.await();
                System.out.println("lost");
                System.out.println(client.<String, RuntimeException>lead(args[1], "", ttl, term -> "led"));
            }
        }
    }
}
