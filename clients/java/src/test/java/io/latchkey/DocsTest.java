package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayOutputStream;
import java.io.File;
import java.io.IOException;
import java.lang.reflect.Method;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.function.LongConsumer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Compiles and runs the Java examples of docs/java.md and docs/recipes.md. */
class DocsTest extends WithServer {
    private static final String IMPORTS =
            "import io.latchkey.*; import java.time.*; import java.util.*; import java.util.concurrent.*;\n"
            + "import java.nio.file.*;\n";
    /** Debian does not package Micrometer. These are the signatures that the example uses. */
    private static final String MICROMETER = "interface Timer { void record(Duration duration); }\n"
            + "interface Counter { void increment(); }\n"
            + "interface MeterRegistry {\n"
            + "Timer timer(String name, String... tags); Counter counter(String name, String... tags); }\n";

    @Test
    void examples(@TempDir Path dir) throws Exception {
        String page = Files.readString(Path.of("../../docs/java.md")).replace("127.0.0.1:2379", server.address);
        String tested = source("FencingWorker").replaceAll("(?m)^    ", "");
        List<String> programs = new ArrayList<>();
        StringBuilder snippets = new StringBuilder();
        StringBuilder types = new StringBuilder(MICROMETER);
        for (Matcher block = Pattern.compile("(?s)```java\n(.*?)```").matcher(page); block.find();) {
            String code = block.group(1);
            if (code.startsWith("static ")) {
                assertTrue(tested.contains(code), () -> "no test has this method:\n" + code);
            } else if (code.startsWith("import ")) {
                programs.add(Files.writeString(dir.resolve("Example.java"), code).toString());
            } else if (code.startsWith("record ")) {
                types.append(code);
            } else {
                snippets.append("{\n").append(code).append("}\n");
            }
        }
        assertEquals(1, programs.size());
        programs.add(Files.writeString(dir.resolve("Snippets.java"), IMPORTS + types
                + "public class Snippets { public static void main(String[] args) throws Exception {\n"
                + "Example.main(args);\n"
                + "try (var client = LatchkeyClient.create(\"" + server.address + "\")) {\n" + snippets + "}}}")
                .toString());

        String classpath = System.getProperty("java.class.path");
        programs.addAll(List.of("-Xlint:all,-path", "-Werror", "-cp", classpath));
        ByteArrayOutputStream errors = new ByteArrayOutputStream();
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, errors, programs.toArray(String[]::new)),
                errors::toString);
        Path log = dir.resolve("output");
        Process run = new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "java").toString(), "-cp",
                dir + File.pathSeparator + classpath, "Snippets").redirectErrorStream(true).redirectOutput(log.toFile())
                .start();
        try {
            int status = run.waitFor();
            String output = Files.readString(log);
            assertEquals(0, status, output);
            for (String text : List.of("step 2 with fencing token", "one of five permits", "leading with token",
                    "elected with token")) {
                assertTrue(output.contains(text), output);
            }
        } finally {
            run.destroyForcibly();
        }
    }

    @Test
    void schedulerRecipes(@TempDir Path dir) throws Exception {
        Matcher block = Pattern.compile("(?s)```java\n(.*?)```")
                .matcher(Files.readString(Path.of("../../docs/recipes.md")));
        assertTrue(block.find());
        Path file = Files.writeString(dir.resolve("Recipes.java"), IMPORTS + "import java.util.function.*;\n"
                + "public class Recipes {" + block.group(1).replace("static ", "public static ") + "}");
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, "-Xlint:all,-path", "-Werror", "-cp",
                System.getProperty("java.class.path"), file.toString()));
        ScheduledExecutorService pool = Executors.newScheduledThreadPool(6);
        try (URLClassLoader loader = new URLClassLoader(new URL[] {dir.toUri().toURL()}, getClass().getClassLoader())) {
            Class<?> recipes = loader.loadClass("Recipes");
            Method once = recipes.getMethod("oncePerTick", ScheduledExecutorService.class, LatchkeyClient.class,
                    String.class, long.class, LongConsumer.class);
            Method onLeader = recipes.getMethod("onLeader", once.getParameterTypes());
            BlockingQueue<Long> ticks = new LinkedBlockingQueue<>();
            BlockingQueue<Long> tokens = new LinkedBlockingQueue<>();
            List<Candidate> candidates = new ArrayList<>();
            for (int host = 0; host < 3; host++) {
                once.invoke(null, pool, client, name, 1000, failing(t -> ticks.add(System.currentTimeMillis() / 1000)));
                candidates.add((Candidate) onLeader.invoke(null, pool, client, name + "L", 500, failing(tokens::add)));
            }
            List<Long> ran = List.of(ticks.take(), ticks.take(), ticks.take(), ticks.take());
            assertEquals(ran.size(), Set.copyOf(ran).size(), ran::toString);
            long leader = tokens.take();
            assertEquals(Set.of(leader), Set.copyOf(tokens));
            candidates.stream().filter(Candidate::isLeader).findFirst().orElseThrow().close();
            eventually(() -> tokens.take() > leader);
            lateHostLeavesTheLockFree(once);
        } finally {
            pool.shutdownNow();
        }
    }

    /** A late host's minimum hold would make every host skip the next tick. */
    private void lateHostLeavesTheLockFree(Method once) throws Exception {
        String lock = name + "Late";
        ScheduledExecutorService host = Executors.newSingleThreadScheduledExecutor();
        try {
            host.submit(() -> {
                once.invoke(null, host, client, lock, 2000, failing(token -> { }));
                Thread.sleep(2600 - System.currentTimeMillis() % 2000); // resumes 600 ms after the tick
                // This runs after the late tick and before the next one.
                return host.schedule(() -> client.tryLock(lock, LockOptions.ttl(Duration.ofSeconds(10)), Duration.ZERO),
                        0, TimeUnit.SECONDS);
            }).get().get().orElseThrow(() -> new AssertionError("the late host acquired the lock")).close();
        } finally {
            host.shutdownNow();
        }
    }

    /** A job's failure must not end its schedule. */
    private static LongConsumer failing(LongConsumer job) {
        return job.andThen(token -> {
            throw new IllegalStateException("the job throws");
        });
    }

    private static String source(String type) throws IOException {
        return Files.readString(Path.of("src/test/java/io/latchkey", type + ".java"));
    }
}
