package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.reflect.Method;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalTime;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.function.LongConsumer;
import java.util.stream.Stream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Runs the methods of examples/schedulers/Jobs.java. Each host has a wall clock that the test sets. */
class RecipesTest extends WithServer {
    /** 03:00 in Berlin on the last day of winter time, and on the next day. */
    private static final Instant TICK = Instant.parse("2027-03-27T02:00:00Z");
    private static final Instant NEXT_TICK = Instant.parse("2027-03-28T01:00:00Z");

    private static Class<?> recipes;

    private final Logs logs = new Logs();
    private final List<Job<?>> hosts = new ArrayList<>();
    private final BlockingQueue<Long> runs = new LinkedBlockingQueue<>();
    private final LongConsumer job = runs::add;
    private final LongConsumer failingJob = job.andThen(token -> {
        throw new IllegalStateException("the job throws");
    });

    @BeforeAll
    static void compile(@TempDir Path dir) throws Exception {
        Path file = Files.copy(Path.of("../../examples/schedulers/Jobs.java"), dir.resolve("Jobs.java"));
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, "-Xlint:all,-path", "-Werror", "-cp",
                System.getProperty("java.class.path"), file.toString()));
        try (URLClassLoader loader = new URLClassLoader(new URL[] {dir.toUri().toURL()})) {
            recipes = loader.loadClass("Jobs");
        }
    }

    @BeforeEach
    void awaitSupport() throws Exception {
        server.awaitMinimumHolds(name);
    }

    @AfterEach
    void stopHosts() {
        hosts.forEach(host -> host.thread().interrupt());
        logs.close();
    }

    @Test
    void runsDailyAtThreeAcrossAFailureAndSummerTime() throws Exception {
        WallClock clock = daily(client, TICK.minusSeconds(1), failingJob);
        assertTrue(runs.isEmpty());
        clock.now = TICK;
        logs.await("SEVERE", name, "the job throws");
        clock.now = NEXT_TICK;
        assertTrue(runs.take() < runs.take());
        for (String tick : List.of("@20270327T020000Z", "@20270328T010000Z")) {
            assertEquals(Optional.empty(), client.tryLock(name + tick, LONG, Duration.ZERO));
        }
    }

    @Test
    void hostsWhoseClocksDifferRunEachTickOnce() throws Exception {
        for (int minutes : List.of(-29, 29)) {
            Instant tick = minutes < 0 ? TICK : NEXT_TICK;
            for (int offset : List.of(minutes, 0, -minutes)) {
                start("runOnce", client, new WallClock(tick.plusSeconds(60L * offset)), name, tick, job).get();
                assertEquals(offset == minutes, runs.poll() != null);
            }
        }
    }

    @Test
    void pausedHostFailsLoudlyAndRunsTheNextTick() throws Exception {
        WallClock clock = daily(client, TICK.minusSeconds(1), job);
        clock.now = TICK.plus(Duration.ofMinutes(31));
        logs.await("SEVERE", name, "too late");
        assertTrue(runs.isEmpty());
        clock.now = NEXT_TICK;
        runs.take();
    }

    @Test
    void longRunMakesTheNextTickFailLoudly() throws Exception {
        Semaphore finish = new Semaphore(0);
        try {
            WallClock clock = daily(client, TICK, job.andThen(token -> finish.acquireUninterruptibly()));
            runs.take();
            clock.now = NEXT_TICK;
            logs.await("SEVERE", name, "overlaps");
            assertTrue(runs.isEmpty());
        } finally {
            finish.release(2);
        }
    }

    @Test
    void coldStartCatchesUp() throws Exception {
        daily(client, TICK.plus(Duration.ofMinutes(14)), job);
        runs.take();
    }

    @Test
    void outageIsLoudAndEndsNoSchedule() throws Exception {
        try (Link link = new Link(server.port);
                LatchkeyClient linked = LatchkeyClient.builder(link.address).requestTimeout(SHORT_TTL).build()) {
            link.down = true;
            hosts.add(Job.start(() -> linked.lead(name + "Leader", "", Duration.ofSeconds(10),
                    term -> runs.add(term.token()))));
            WallClock clock = daily(linked, TICK, job);
            logs.await("SEVERE", name, "UnavailableException");
            logs.await("WARNING", name + "Leader");
            assertTrue(runs.isEmpty());
            link.down = false;
            link.reset();
            runs.take();
            clock.now = NEXT_TICK;
            runs.take();
        }
    }

    /** Starts a host, and returns its clock once it waits for a tick. */
    private WallClock daily(LatchkeyClient own, Instant now, LongConsumer work) throws Exception {
        WallClock clock = new WallClock(now);
        Job<?> host = start("daily", own, clock, name, LocalTime.of(3, 0), work);
        eventually(() -> host.thread().getState() == Thread.State.TIMED_WAITING);
        return clock;
    }

    private Job<?> start(String recipe, Object... arguments) {
        Method method = Stream.of(recipes.getMethods()).filter(one -> one.getName().equals(recipe)).findAny()
                .orElseThrow();
        Job<?> host = Job.start(() -> method.invoke(null, arguments));
        hosts.add(host);
        return host;
    }

    private static final class WallClock extends java.time.Clock {
        volatile Instant now;

        WallClock(Instant now) {
            this.now = now;
        }

        @Override
        public Instant instant() {
            return now;
        }

        @Override
        public ZoneId getZone() {
            return ZoneId.of("Europe/Berlin");
        }

        @Override
        public java.time.Clock withZone(ZoneId zone) {
            throw new UnsupportedOperationException();
        }
    }
}
