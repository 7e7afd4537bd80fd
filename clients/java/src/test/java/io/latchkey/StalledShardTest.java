package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertFalse;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests against an HTTP server that renews one session, and never responds for the others. */
@Timeout(60)
class StalledShardTest {
    private static final String HEALTHY = "a";
    private static final String SESSION = "{\"session_id\":\"" + HEALTHY + "\",\"ttl_ms\":3000}";
    private static final int STALLED = 400;

    private final AtomicInteger attempts = new AtomicInteger();

    @Test
    void healthyHolderKeepsItsLockEvenIfItNeedsARepeat() throws Exception {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), STALLED);
        server.createContext("/api/v1/sessions", StalledShardTest::respond);
        server.createContext("/api/v1/sessions/renew", this::renew);
        server.start();
        Endpoint endpoint = new Endpoint("http://127.0.0.1:" + server.getAddress().getPort(), null, null);
        Transport transport = new Transport(List.of(endpoint), null, Server.PATIENCE.toNanos(), Transport.REFRESH);
        Signal done = new Signal();
        Retry.Lease lease = new Retry.Lease(60 * Clock.SECOND, Clock.now() + 50 * Clock.SECOND, e -> { });
        try {
            for (int i = 0; i < STALLED; i++) {
                Loop.execute(() -> transport.renew(Request.renewSession("b"), done, lease));
            }
            Session session = new Call<>(done, abort -> new Sessions(transport)
                    .open(List.of("a"), "the lock", 3 * Clock.SECOND, false, abort)).await();
            done.add(() -> session.ended.fire(LatchkeyException::closed));
            new Call<>(done, abort -> session.hold(LockOptions.Bounds.NONE, 0)).await();
            // The third attempt belongs to the second renewal, so the first has succeeded.
            Server.eventually(() -> attempts.get() >= 3 || session.checkExpiry());
            assertFalse(session.checkExpiry(), () -> session.ended.exception().getMessage());
        } finally {
            done.fire(LatchkeyException::closed);
            transport.close();
            server.stop(0);
        }
    }

    private void renew(HttpExchange exchange) throws IOException {
        String session = Json.parse(exchange.getRequestBody().readAllBytes()).path("session_id").asText();
        if (session.equals(HEALTHY) && attempts.incrementAndGet() > 1) {
            respond(exchange);
        }
    }

    private static void respond(HttpExchange exchange) throws IOException {
        try (exchange) {
            exchange.sendResponseHeaders(200, SESSION.length());
            exchange.getResponseBody().write(SESSION.getBytes(StandardCharsets.UTF_8));
        }
    }
}
