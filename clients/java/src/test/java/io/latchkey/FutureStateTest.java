package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.DisabledOnJre;
import org.junit.jupiter.api.condition.JRE;

/** Tests the methods that Java 19 added to Future. .ci/java runs it on a newer JVM than the other tests. */
@DisabledOnJre({JRE.JAVA_17, JRE.JAVA_18})
class FutureStateTest extends WithServer {
    @Test
    void pollersReceiveAndKeepTheirLocks() throws Exception {
        Grant busy = client.lock(name, LONG);
        List<CompletableFuture<Grant>> roots =
                Stream.generate(() -> client.acquireAsync(name, LONG.shared())).limit(4).toList();
        var futures = List.of(roots.get(0), roots.get(1).copy(), roots.get(2), roots.get(3).thenApply(grant -> grant));
        for (Future<Grant> future : futures.subList(2, 4)) {
            assertThrows(TimeoutException.class, () -> future.get(1, TimeUnit.MILLISECONDS));
            awaitState(future, "RUNNING");
            assertInstanceOf(IllegalStateException.class,
                    assertThrows(Exception.class, () -> call(future, "resultNow")).getCause());
        }
        busy.close();
        for (Future<Grant> future : futures) {
            awaitState(future, "SUCCESS");
        }
        assertEquals(Optional.empty(), client.tryLock(name, LONG, Duration.ofMillis(1500)));
        for (Future<Grant> future : futures) {
            ((Grant) call(future, "resultNow")).check();
        }
    }

    @Test
    void resultNowNeedsNoEarlierPoll() throws Exception {
        CompletableFuture<Grant> future = client.acquireAsync(name, LONG);
        eventually(() -> {
            assertFalse(future.isCancelled() || future.isCompletedExceptionally());
            try {
                return ((Grant) call(future, "resultNow")).isHeld();
            } catch (ReflectiveOperationException e) {
                assertInstanceOf(IllegalStateException.class, e.getCause());
                return false;
            }
        });
    }

    @Test
    void failuresAreVisibleWithoutAWait() throws Exception {
        client.lock(name, LONG);
        CompletableFuture<Grant> late = client.acquireAsync(name, LONG).orTimeout(1, TimeUnit.MILLISECONDS);
        eventually(late::isCompletedExceptionally);
        assertInstanceOf(TimeoutException.class, call(late, "exceptionNow"));
        awaitState(late, "FAILED");

        CompletableFuture<Grant> cancelled = client.acquireAsync(name, LONG);
        CompletableFuture<Long> stage = cancelled.thenApply(Grant::token);
        cancelled.cancel(false);
        assertTrue(cancelled.isCancelled());
        awaitState(cancelled, "CANCELLED");
        awaitState(stage, "FAILED");
        assertInstanceOf(CancellationException.class, call(stage, "exceptionNow"));
    }

    @Test
    void pollerGetsNoLostGrant() throws Exception {
        CompletableFuture<Grant> future = client.acquireAsync(name, LONG.holdAtMost(Duration.ofSeconds(1)));
        eventually(future::isCompletedExceptionally);
        awaitState(future, "FAILED");
        assertInstanceOf(LockLostException.class, call(future, "exceptionNow"));
    }

    @Test
    void releasedAfterThePollerStops() throws Exception {
        Grant busy = client.lock(name, LONG);
        awaitState(client.acquireAsync(name, SHORT_TTL), "RUNNING");
        server.awaitWaiters(name, 1);
        busy.close();
        client.tryLock(name, LONG, Duration.ofSeconds(10)).orElseThrow().close();
    }

    private static void awaitState(Future<?> future, String state) throws Exception {
        eventually(() -> call(future, "state").toString().equals(state));
    }

    private static Object call(Future<?> future, String method) throws ReflectiveOperationException {
        return Future.class.getMethod(method).invoke(future);
    }
}
