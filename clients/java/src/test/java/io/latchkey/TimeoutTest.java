package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests against an HTTP server at which another attempt's timeout has removed the queue entry. */
@Timeout(60)
class TimeoutTest {
    @Test
    void removedEntryAtTheDeadlineIsNoLoss() throws Exception {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/api/v1/sessions",
                exchange -> respond(exchange, 200, "{'session_id':'a','ttl_ms':60000,'closed':true}"));
        server.createContext("/api/v1/locks/acquire", exchange -> {
            long wait = Json.parse(exchange.getRequestBody().readAllBytes()).path("block_time_ms").asLong();
            Job.start(() -> {
                Thread.sleep(wait);
                respond(exchange, 403, "{'error':'latchkey: the queue entry was deleted'}");
                return null;
            });
        });
        server.start();
        try (LatchkeyClient client = LatchkeyClient.create("127.0.0.1:" + server.getAddress().getPort())) {
            assertEquals(Optional.empty(), client.tryLock("a", WithServer.LONG, Duration.ofMillis(200)));
        } finally {
            server.stop(0);
        }
    }

    private static void respond(HttpExchange exchange, int status, String json) throws IOException {
        try (exchange) {
            exchange.sendResponseHeaders(status, json.length());
            exchange.getResponseBody().write(json.replace('\'', '"').getBytes(StandardCharsets.UTF_8));
        }
    }
}
