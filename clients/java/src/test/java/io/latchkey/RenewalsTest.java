package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.ToIntFunction;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests against an HTTP server with two endpoints, at which the test decides about each renewal. */
@Timeout(60)
class RenewalsTest {
    private static final long TTL = 60 * Clock.SECOND;

    /** The endpoint and the number of renewals of each request. */
    private final List<String> requests = new CopyOnWriteArrayList<>();
    /** Maps a session's ID to the status of its renewal. */
    private volatile ToIntFunction<String> status = session -> 200;
    private volatile boolean rejectsBatches;
    private HttpServer server;
    private Transport transport;

    @BeforeEach
    void start() throws IOException {
        server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", this::serve);
        server.start();
        String url = "http://127.0.0.1:" + server.getAddress().getPort();
        transport = new Transport(List.of(new Endpoint(url + "/a", null, null), new Endpoint(url + "/b", null, null)),
                null, Server.PATIENCE.toNanos(), Transport.REFRESH);
        transport.pacing.observe(Pacing.MAX_PATIENCE, Pacing.MAX_PATIENCE, Clock.now()); // a stall causes no probe
    }

    @AfterEach
    void stop() {
        transport.close();
        server.stop(0);
    }

    @Test
    void fullBatchLeavesALoneRenewal() throws Exception {
        assertTrue(renew(Renewals.MAX_ITEMS + 1).stream().allMatch(code -> code == 200));
        assertEquals(List.of("a 256", "a alone"), requests.stream().sorted().toList());
    }

    @Test
    void unfinishedItemsFormANewBatch() throws Exception {
        status = session -> requests.size() > 1 ? 200 : List.of(200, 403, 503, 429).get(Integer.parseInt(session));
        assertEquals(List.of(200, 403, 200, 200), renew(4));
        assertEquals(List.of("a 4", "a 2"), requests);
    }

    @Test
    void batchWithoutASuccessFailsOver() throws Exception {
        status = session -> requests.size() > 1 ? 200 : 503;
        assertEquals(List.of(200, 200), renew(2));
        assertEquals(List.of("a 2", "b 2"), requests);
    }

    @Test
    void oversizedBatchBecomesSingleCalls() throws Exception {
        rejectsBatches = true;
        assertTrue(renew(100).stream().allMatch(code -> code == 200));
    }

    @Test
    void renewalsThatAreDueSoonAfterEachOtherShareATime() {
        long times = IntStream.range(0, 1000).mapToLong(i -> {
            long due = i * Clock.MILLISECOND;
            long aligned = transport.batches.align(due, Clock.SECOND);
            assertTrue(aligned <= due && aligned > due - Clock.SECOND / 10);
            return aligned;
        }).distinct().count();
        assertTrue(times < 20);
    }

    /** Renews the sessions 0, 1 and so on, and returns the statuses. */
    private List<Integer> renew(int count) throws InterruptedException {
        List<CompletableFuture<Response>> results = new ArrayList<>();
        new Call<>(transport.closed, abort -> {
            Retry.Lease lease = new Retry.Lease(TTL, Clock.now() + TTL, e -> { });
            for (int i = 0; i < count; i++) {
                results.add(transport.batches.renew(Request.renewSession(Integer.toString(i)), abort, lease));
            }
            return CompletableFuture.allOf(results.toArray(CompletableFuture<?>[]::new));
        }).await();
        return results.stream().map(result -> result.join().status()).toList();
    }

    private void serve(HttpExchange exchange) throws IOException {
        JsonNode request = Json.parse(exchange.getRequestBody().readAllBytes());
        JsonNode items = request.path("renewals");
        requests.add(exchange.getRequestURI().getPath().charAt(1) + " " + (items.isArray() ? items.size() : "alone"));
        if (!items.isArray()) {
            JsonNode result = resultOf(request);
            respond(exchange, result.path("status").asInt(), result.path("body"));
        } else if (rejectsBatches) {
            respond(exchange, Response.CONTENT_TOO_LARGE, Json.object());
        } else {
            ObjectNode body = Json.object();
            ArrayNode results = body.putArray("results");
            items.forEach(item -> results.add(resultOf(item)));
            respond(exchange, 200, body);
        }
    }

    private JsonNode resultOf(JsonNode renewal) {
        String session = renewal.path("session_id").asText();
        int code = status.applyAsInt(session);
        return Json.object().put("status", code).set("body", code == 200
                ? Json.object().put("session_id", session).put("ttl_ms", 60_000)
                : Json.object().put("error", "latchkey: failed"));
    }

    private static void respond(HttpExchange exchange, int code, JsonNode body) throws IOException {
        try (exchange) {
            exchange.sendResponseHeaders(code, 0);
            exchange.getResponseBody().write(body.toString().getBytes(StandardCharsets.UTF_8));
        }
    }
}
