package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** A leader's work stops before its leadership goes. */
class ResignationTest extends WithServer {
    /** Outlasts a test, so that a stall fails it. */
    private static final Duration TTL = Duration.ofMinutes(2);
    /** The time in which an early resignation would show. */
    private static final Duration OBSERVATION = Duration.ofMillis(600);

    private final BlockingQueue<Boolean> calls = new LinkedBlockingQueue<>();
    private final Semaphore returns = new Semaphore(0);

    @AfterEach
    void unblock() {
        returns.release(100);
    }

    @Test
    void stepDownWaitsForBothCallbacks() throws Exception {
        stopFromOutside(Candidate::stepDown);
    }

    @Test
    void closeWaitsForBothCallbacks() throws Exception {
        stopFromOutside(Candidate::close);
    }

    @Test
    void clientCloseWaitsForBothCallbacks() throws Exception {
        stopFromOutside(candidate -> client.close());
    }

    @Test
    void callbackStepsDown() throws Exception {
        stopFromCallback(Candidate::stepDown);
    }

    @Test
    void callbackClosesItsCandidate() throws Exception {
        stopFromCallback(Candidate::close);
    }

    @Test
    void callbackClosesItsClient() throws Exception {
        stopFromCallback(candidate -> client.close());
    }

    @Test
    void twoCallbacksCloseTheirClient() throws Exception {
        for (String election : List.of(name + "A", name + "B")) {
            client.elect(election, "", TTL, token -> {
                block(token.isPresent());
                client.close();
            });
            calls.take();
        }
        unblock();
        eventually(() -> server.tokens(name + "A", "holders").isEmpty());
        eventually(() -> server.tokens(name + "B", "holders").isEmpty());
    }

    @Test
    void taskClosesItsClient() throws Exception {
        Job<Object> leader = Job.start(() -> client.lead(name, "", TTL, term -> {
            client.close();
            block(term.isHeld());
            return null;
        }));
        expectResignationAfterTheLastCall();
        leader.failure(LatchkeyException.class);
    }

    @Test
    void candidateWaitsAfterALoss() throws Exception {
        Candidate candidate = client.elect(name, "", TTL, token -> block(token.isPresent()));
        assertTrue(calls.take());
        returns.release();
        server.forceRelease(name, candidate.awaitLeadership());
        assertFalse(calls.take());
        assertEquals(OptionalLong.empty(), candidate.awaitLeadership(OBSERVATION.multipliedBy(2)));
        returns.release();
        assertTrue(calls.take());
    }

    @Test
    void hungCallbackKeepsLeading() throws Exception {
        Candidate candidate = client.elect(name, "", SHORT_TTL, token -> block(true));
        expectCloseToGiveUp(candidate::close);
    }

    @Test
    void hungTaskKeepsLeading() throws Exception {
        Job.start(() -> client.lead(name, "", SHORT_TTL, term -> {
            block(true);
            return null;
        }));
        expectCloseToGiveUp(client::close);
    }

    @Test
    void candidateWithoutACallbackResignsOnlyAtItsOwnClose() throws Exception {
        Candidate candidate = client.elect(name, "", TTL);
        candidate.awaitLeadership();
        client.close();
        assertFalse(candidate.isLeader());
        assertFalse(rivalSucceeds(OBSERVATION));
        candidate.close();
        assertEquals(List.of(), server.tokens(name, "holders"));
    }

    @Test
    void callbackThatExitsNeitherHangsNorResigns() throws Exception {
        Jvm.run(List.of(Jvm.JAVA, "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"),
                Exiting.class.getName(), server.address, name));
        assertTrue(client.leader(name).isPresent());
    }

    private void stopFromOutside(Consumer<Candidate> stop) throws Exception {
        Candidate candidate = client.elect(name, "", TTL, token -> block(token.isPresent()));
        assertTrue(calls.take());
        Job<Object> stopping = Job.start(Executors.callable(() -> stop.accept(candidate)));
        eventually(() -> !candidate.isLeader());
        assertFalse(rivalSucceeds(OBSERVATION));
        returns.release();
        expectResignationAfterTheLastCall();
        stopping.get();
    }

    private void stopFromCallback(Consumer<Candidate> stop) throws Exception {
        CompletableFuture<Candidate> self = new CompletableFuture<>();
        self.complete(client.elect(name, "", TTL, token -> {
            stop.accept(self.join());
            if (token.isEmpty()) {
                block(self.join().isLeader());
            }
        }));
        expectResignationAfterTheLastCall();
    }

    private void expectResignationAfterTheLastCall() throws Exception {
        assertFalse(calls.take());
        assertFalse(rivalSucceeds(OBSERVATION));
        long token = server.tokens(name, "holders").get(0);
        returns.release();
        eventually(() -> !server.tokens(name, "holders").contains(token));
    }

    private void expectCloseToGiveUp(Runnable close) throws Exception {
        calls.take();
        try (Logs logs = new Logs()) {
            long started = Clock.now();
            assertThrows(LatchkeyException.class, close::run);
            assertTrue(Clock.now() - started >= SHORT_TTL.toNanos());
            eventually(() -> logs.count("WARNING", name, "has not returned") >= 2);
            assertFalse(rivalSucceeds(OBSERVATION));
            unblock();
            assertTrue(rivalSucceeds(Server.PATIENCE));
        }
    }

    /** Locks and elections share their queue. */
    private boolean rivalSucceeds(Duration wait) throws InterruptedException {
        try (LatchkeyClient rival = LatchkeyClient.create(server.address)) {
            Optional<Grant> grant = rival.tryLock(name, LONG, wait);
            grant.ifPresent(Grant::close);
            return grant.isPresent();
        }
    }

    private void block(boolean leading) {
        calls.add(leading);
        returns.acquireUninterruptibly();
    }

    static final class Exiting {
        /** Takes an endpoint and an election. */
        public static void main(String[] args) throws Exception {
            LatchkeyClient client = LatchkeyClient.create(args[0]);
            Runtime.getRuntime().addShutdownHook(new Thread(client::close));
            client.elect(args[1], "", Duration.ofMinutes(2), token -> System.exit(0));
            Thread.sleep(Long.MAX_VALUE);
        }
    }
}
