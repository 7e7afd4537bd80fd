package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/** An error that permits a retry comes from the call's own acquire, and every error names its lock. */
class NestedErrorsTest extends WithServer {
    @Test
    void innerOutageIsNotTheOuterCalls() throws Exception {
        try (LatchkeyClient down = unreachable()) {
            CompletableFuture<Grant> outer =
                    client.withLockAsync(name, LONG, grant -> down.acquireAsync("inner", LONG));
            assertNested(assertThrows(ExecutionException.class, outer::get).getCause());
            assertNested(assertThrows(LatchkeyException.class,
                    () -> client.lead(name, "", Duration.ofMinutes(2), term -> down.lock("inner", LONG))));
            assertEquals(List.of(), server.tokens(name, "holders"));
        }
    }

    @Test
    void innerListOfTwoClustersIsNotTheOuterCalls() {
        CompletableFuture<Void> outer = client.withLockAsync(name, LONG,
                grant -> CompletableFuture.failedFuture(new DifferentClustersException("an inner client's endpoints")));
        assertInstanceOf(NestedCallException.class, assertThrows(ExecutionException.class, outer::get).getCause());
    }

    @Test
    void errorsNameTheirLock() throws Exception {
        LatchkeyClient down = unreachable();
        List<Executable> calls = List.of(() -> down.lock(name, LONG), () -> down.newLock(name, LONG).tryLock(),
                () -> down.holders(name), () -> down.leader(name));
        calls.forEach(call -> assertNames(assertThrows(UnavailableException.class, call)));
        down.close();
        calls.forEach(call -> assertNames(assertThrows(LatchkeyException.class, call)));
        assertNames(assertThrows(LatchkeyException.class, () -> down.elect(name, "", SHORT_TTL)));
        assertNames(assertThrows(LatchkeyException.class, () -> down.lead(name, "", SHORT_TTL, term -> null)));
    }

    private static LatchkeyClient unreachable() throws Exception {
        return LatchkeyClient.builder("127.0.0.1:" + Server.freePort()).requestTimeout(Duration.ofMillis(50)).build();
    }

    private void assertNested(Throwable failure) {
        assertNames(assertInstanceOf(NestedCallException.class, failure));
        assertTrue(failure.getMessage().contains("\"inner\""), failure::getMessage);
        assertInstanceOf(UnavailableException.class, failure.getCause());
    }

    private void assertNames(Throwable failure) {
        assertTrue(failure.getMessage().contains("\"" + name + "\""), failure::getMessage);
    }
}
