package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests against an HTTP server that fails the first claim, and then lets the test decide about its cleanup. */
@Timeout(60)
class CleanupTest {
    private static final LockOptions HOUR = WithServer.LONG.holdAtLeast(Duration.ofHours(1));
    private static final Answer UNAVAILABLE = new Answer(503, "{}");
    private static final Answer CLOSED = new Answer(200, "{'closed':true}");
    private static final Answer BUSY = new Answer(409, "{'acquired':false,'holders':[]}");

    private final AtomicInteger lifted = new AtomicInteger();
    private volatile Answer acquire = new Answer(400, "{'error':'latchkey: failed'}");
    private volatile Answer lift = UNAVAILABLE;
    private HttpServer server;
    private LatchkeyClient client;

    private record Answer(int status, String json) {
    }

    @BeforeEach
    void start() throws IOException {
        server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/api/v1/sessions",
                exchange -> respond(exchange, new Answer(200, "{'session_id':'a','ttl_ms':120000}")));
        server.createContext("/api/v1/locks/acquire", exchange -> respond(exchange, acquire));
        server.createContext("/api/v1/sessions/close", exchange -> {
            boolean lifts = Json.parse(exchange.getRequestBody().readAllBytes()).has("lift");
            Answer answer = lifts ? lift : CLOSED;
            lifted.addAndGet(lifts && answer.status() == 200 ? 1 : 0);
            respond(exchange, answer);
        });
        server.start();
        client = LatchkeyClient.builder("127.0.0.1:" + server.getAddress().getPort())
                .requestTimeout(Duration.ofSeconds(2)).build();
    }

    @AfterEach
    void stop() {
        client.close();
        server.stop(0);
    }

    @Test
    void laterAcquireFailsUntilTheCleanupHasSucceeded() throws Exception {
        failClaim("retried");
        assertThrows(UnavailableException.class, () -> client.tryLock("retried", HOUR, Duration.ZERO));
        assertEquals(Optional.empty(), client.tryLock("other", HOUR, Duration.ZERO));
        lift = CLOSED;
        assertEquals(Optional.empty(), client.tryLock("retried", HOUR, Server.PATIENCE));
        assertTrue(lifted.get() > 0);
    }

    @Test
    void deniedLiftIsLogged() throws Exception {
        try (Logs logs = new Logs()) {
            lift = new Answer(403, "{'error':'etcdserver: permission denied'}");
            failClaim("forbidden");
            logs.await("WARNING", "forbidden", "gives up", "permission denied");
        }
    }

    @Test
    void closeGivesUpAndNamesTheLock() throws Exception {
        try (Logs logs = new Logs()) {
            failClaim("abandoned");
            client.close();
            logs.await("WARNING", "abandoned", "gives up");
        }
    }

    @Test
    void pendingCleanupsAreBounded() throws Exception {
        Simulation transport = new Simulation();
        Sessions sessions = new Sessions(transport);
        CompletableFuture<Void> done = new CompletableFuture<>();
        for (int i = 0; i < Sessions.MAX_LIFTS; i++) {
            sessions.checkRoomForLift();
            sessions.trackLift(List.of("lock" + i), done);
        }
        assertThrows(UnavailableException.class, sessions::checkRoomForLift);
        done.complete(null);
        sessions.checkRoomForLift();
        transport.close();
    }

    private void failClaim(String name) {
        assertThrows(LatchkeyException.class, () -> client.tryLock(name, HOUR, Duration.ZERO));
        acquire = BUSY;
    }

    private static void respond(HttpExchange exchange, Answer answer) throws IOException {
        try (exchange) {
            exchange.sendResponseHeaders(answer.status(), answer.json().length());
            exchange.getResponseBody().write(answer.json().replace('\'', '"').getBytes(StandardCharsets.UTF_8));
        }
    }
}
