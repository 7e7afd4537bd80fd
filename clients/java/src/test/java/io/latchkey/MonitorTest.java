package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertFalse;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class MonitorTest {
    private static final long TTL = 6 * Clock.SECOND;
    private static final String SESSION = "{'session_id':'a','ttl_ms':6000,'renewed':true}";

    private boolean denied;
    private boolean renewed;

    /** The server accepts only one renewal, between a denied check and a successful one. */
    @Test
    void renewalDuringADenialCountsOnceTheCheckSucceeds() throws Exception {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/api/v1/sessions", exchange -> respond(exchange, 200, SESSION));
        server.createContext("/api/v1/sessions/renew", this::renew);
        server.createContext("/api/v1/locks/validate", this::validate);
        server.start();
        Endpoint endpoint = new Endpoint("http://127.0.0.1:" + server.getAddress().getPort(), null, null);
        Transport transport = new Transport(List.of(endpoint), null, Server.PATIENCE.toNanos(), Transport.REFRESH);
        try {
            Session session = new Call<>(transport.closed,
                    abort -> new Sessions(transport).open(List.of("a"), "the lock", TTL, false, abort)).await();
            long firstExpiry = Clock.now() + TTL;
            transport.closed.add(() -> session.ended.fire(LatchkeyException::closed));
            session.renewer.monitor("a", Request.validate("a", 1), result -> true);
            new Call<>(transport.closed, abort -> session.hold(LockOptions.Bounds.NONE, 0)).await();
            Server.eventually(() -> Clock.now() + session.remaining() > firstExpiry);
            assertFalse(session.checkExpiry());
        } finally {
            transport.close();
            server.stop(0);
        }
    }

    private void renew(HttpExchange exchange) throws IOException {
        if (denied && !renewed) {
            renewed = true;
            respond(exchange, 200, SESSION);
        } else {
            respond(exchange, 503, "{}");
        }
    }

    private void validate(HttpExchange exchange) throws IOException {
        if (renewed) {
            respond(exchange, 200, "{'valid':true,'holders':[]}");
        } else {
            denied = true;
            respond(exchange, 403, "{'error':'etcdserver: permission denied'}");
        }
    }

    private static void respond(HttpExchange exchange, int status, String json) throws IOException {
        try (exchange) {
            exchange.sendResponseHeaders(status, 0);
            exchange.getResponseBody().write(json.replace('\'', '"').getBytes(StandardCharsets.UTF_8));
        }
    }
}
