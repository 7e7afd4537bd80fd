package io.latchkey;

import static io.latchkey.Simulation.FAIL;
import static io.latchkey.Simulation.FAST;
import static io.latchkey.Simulation.NEVER;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.PrimitiveIterator;
import java.util.concurrent.CompletableFuture;
import java.util.function.IntToDoubleFunction;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** The retry policy of docs/design/clients.md, in virtual time. The bounds allow for any jitter. */
class PolicyTest {
    private final Simulation sim = new Simulation();
    private double serverFreeAt;

    @AfterEach
    void close() {
        sim.close();
    }

    @Test
    void patienceCountsAStallOnceAndForgetsIt() {
        slowest(2, () -> sim.call(target -> 9));
        assertEquals(3 * Clock.SECOND, sim.pacing.patience(sim.now()));
        sim.await(sim.call(target -> 9));
        assertEquals(8 * Clock.SECOND, sim.pacing.patience(sim.now()));
        sim.await(sim.call(target -> FAST));
        assertEquals(6 * Clock.SECOND, sim.pacing.patience(sim.now()));
        sim.sleep(15);
        assertEquals(750 * Clock.MILLISECOND, sim.pacing.patience(sim.now()));
    }

    @Test
    void pauseOfTheProcessIsNoOutage() {
        List<CompletableFuture<Double>> calls = List.of(sim.call(target -> 2), sim.renewal(target -> 2, 10));
        CompletableFuture<Double> unanswered = sim.call(target -> NEVER);
        sim.sleep(FAST);
        sim.pauseProcess(60);
        calls.forEach(call -> assertTrue(sim.await(call) < 61));
        assertEquals(NEVER, sim.await(unanswered));
        assertEquals(70, sim.seconds(), 1);
    }

    @Test
    void lateResponsesCostOneProbe() {
        for (int i = 0; i < 10; i++) {
            slowest(10, () -> sim.call(target -> 2));
        }
        sim.await(sim.waiter(target -> 2.5));
        assertEquals(List.of(102, 1, 0), List.of(sim.sent.size(), sim.dials, sim.moves));
    }

    @Test
    void lostProbeSparesAnEquallySlowCall() {
        sim.await(sim.call(target -> 5));
        sim.sent.clear();
        sim.await(sim.call(target -> 5));
        assertEquals(List.of(0), sim.sent);
    }

    @Test
    void oneAbandonedRenewalKeepsItsConnectionForAWhile() {
        start(3, () -> sim.renewal(target -> NEVER, 30));
        sim.close();
        sim.sleep(1);
        assertEquals(1, sim.open);
        sim.sleep(8);
        assertEquals(0, sim.open);
    }

    @Test
    void probesBackOff() {
        assertEquals(NEVER, slowest(20, () -> sim.call(target -> NEVER)));
        assertEquals(List.of(1, 2, 1), sim.sent.subList(20, sim.sent.size()));
        assertEquals(0, sim.open);
    }

    @Test
    void endOfAPauseIsNoEvidence() {
        sim.await(sim.call(target -> (target == 0 ? 1.05 : 1) - sim.seconds()));
        sim.sleep(5);
        assertEquals(List.of(0, 1), sim.sent);
        assertEquals(0, sim.moves);
    }

    @Test
    void callsAndWaitersLeaveAFrozenNode() {
        CompletableFuture<Double> waiter = sim.waiter(byTarget(NEVER, FAST));
        assertBetween(0.75, 1.1, slowest(10, () -> sim.call(byTarget(NEVER, FAST))));
        assertBetween(1, 1.3, sim.await(waiter));
        assertEquals(List.of(22, 1, 0), List.of(sim.sent.size(), sim.moves, sim.open));
    }

    @Test
    void probesPassASecondFrozenNode() {
        assertBetween(2.75, 3.6, slowest(10, () -> sim.call(byTarget(NEVER, NEVER, FAST))));
        assertEquals(2, sim.failover.preferred());
    }

    @Test
    void deadEndpointBeforeAFrozenOne() {
        assertBetween(1.7, 2.2, sim.await(sim.waiter(byTarget(FAIL, NEVER, FAST))));
        assertBetween(0.75, 1.1, sim.await(sim.call(byTarget(FAIL, NEVER, FAST))));
        assertEquals(2, sim.failover.preferred());
    }

    @Test
    void balancerKeepsChoosingAFrozenNode() {
        sim.targets = 1;
        assertBetween(0.75, 1.1, sim.await(sim.call(inTurn(NEVER, FAST))));
        assertBetween(0.5, 0.75, sim.await(sim.call(inTurn(NEVER, NEVER, FAST))));
        assertBetween(0.25, 0.8, slowest(20, () -> sim.call(inTurn(NEVER, FAST))));
    }

    @Test
    void promptResponsesPermitAProbe() {
        sim.call(target -> NEVER);
        sim.sleep(1.9);
        for (int i = 0; i < 30; i++) {
            sim.await(sim.call(target -> FAST));
        }
        assertEquals(30 + 3, sim.sent.size());
    }

    @Test
    void failuresMoveTheClientOnlyIfNothingSucceeds() {
        sim.call(target -> FAST);
        sim.await(sim.call(byTarget(FAIL, FAST)));
        assertEquals(0, sim.failover.preferred());
        sim.await(sim.call(byTarget(FAIL, FAST)));
        assertEquals(1, sim.failover.preferred());
    }

    @Test
    void refusalsOfOneNodeCostNoLockAndNoMove() {
        assertBetween(1.9, 2.4, sim.await(sim.renewal(byTarget(-30, FAST), 10)));
        assertBetween(3, 3.8, sim.await(sim.call(byTarget(-1, FAST))));
        assertEquals(List.of(0, 1, 0, 0, 0, 1), sim.sent);
        assertEquals(0, sim.moves + sim.dials);
    }

    @Test
    void onlyAQueuedWaiterShortensRetryAfter() {
        assertBetween(30, 38, sim.await(sim.waiter(inTurn(-30, FAST))));
        assertBetween(2.5, 3.2, sim.await(sim.waiter(inTurn(FAIL, -30, FAST))));
    }

    @Test
    void waiterFarBackRefreshesRarely() {
        for (int i = 0; i < Crowds.FRONT; i++) {
            sim.waiter(target -> NEVER);
        }
        List<Double> attempts = new ArrayList<>();
        sim.waiter(target -> {
            attempts.add(sim.seconds());
            return NEVER;
        });
        sim.sleep(50);
        assertEquals(2, attempts.size());
        assertBetween(35, 45, attempts.get(1));
    }

    @Test
    void renewalsSurviveAnOutage() {
        for (int locks : List.of(1, 200)) {
            for (double ttl : List.of(1, 5, 30, 120)) {
                for (double fault : List.of(NEVER, FAIL, -30.0)) {
                    double end = sim.seconds() + 0.55 * ttl;
                    IntToDoubleFunction model = target -> sim.seconds() < end ? fault : FAST;
                    assertBetween(0.55 * ttl, 0.65 * ttl, slowest(locks, () -> sim.renewal(model, ttl)));
                }
            }
        }
    }

    @Test
    void manyRenewalsSurviveARiseInLatency() {
        assertBetween(1.5, 7, slowest(1000, () -> sim.renewal(target -> 1.5, 10)));
    }

    @Test
    void renewalOvertakesThoseOfAStalledShard() {
        start(5000, () -> sim.renewal(target -> NEVER, 5));
        assertBetween(0, 0.3, sim.await(sim.renewal(target -> FAST, 5)));
    }

    @Test
    void callOvertakesTheReleasesOfAStalledShard() {
        start(1000, () -> sim.call(target -> NEVER, Window.Rank.RELEASE));
        assertBetween(0, 0.01, sim.await(sim.renewal(target -> FAST, 5)));
        assertBetween(0, 8.5, sim.await(sim.call(target -> FAST, Window.Rank.INITIAL)));
        assertBetween(Window.WIDE, Window.WIDE + 4, sim.mostOpen);
    }

    @Test
    void burstCompletesCyclesAtThePaceOfTheServer() {
        IntToDoubleFunction server = target -> {
            serverFreeAt = Math.max(serverFreeAt, sim.seconds()) + 0.01;
            return serverFreeAt - sim.seconds();
        };
        List<CompletableFuture<Double>> burst = new ArrayList<>();
        for (int i = 0; i < 5000; i++) {
            sim.sleep(0.00001);
            burst.add(sim.call(server, Window.Rank.INITIAL).thenCompose(opened -> opened == NEVER
                    ? CompletableFuture.completedFuture(NEVER)
                    : sim.call(server).thenCompose(acquired -> sim.call(server, Window.Rank.RELEASE))));
        }
        long cycles = burst.stream().filter(cycle -> sim.await(cycle) < NEVER).count();
        assertBetween(280, 360, cycles);
        assertEquals(3 * cycles, sim.sent.size());
        assertEquals(Window.NARROW, sim.mostOpen);
    }

    private double slowest(int count, Supplier<CompletableFuture<Double>> call) {
        return start(count, call).stream().mapToDouble(sim::await).max().orElseThrow();
    }

    private static List<CompletableFuture<Double>> start(int count, Supplier<CompletableFuture<Double>> call) {
        return Stream.generate(call).limit(count).toList();
    }

    private static IntToDoubleFunction byTarget(double... latencies) {
        return target -> latencies[target];
    }

    private static IntToDoubleFunction inTurn(double... latencies) {
        PrimitiveIterator.OfDouble next = Arrays.stream(latencies).iterator();
        return target -> next.nextDouble();
    }

    private static void assertBetween(double least, double most, double value) {
        assertTrue(least <= value && value <= most, value + " is not between " + least + " and " + most);
    }
}
