package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutionException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests against an HTTP server with fixed responses. */
@Timeout(60)
class ResponsesTest {
    private static final Request QUERY = Request.validate("a", 1);
    private static final String VALID = "{\"valid\":true,\"holders\":[]}";

    private final List<Integer> clientPorts = new ArrayList<>();
    private volatile int status = 200;
    private volatile String body = VALID;
    private volatile boolean chunked;
    private volatile String authorization;
    private Login login;

    @Test
    void foreignResponsesAreFailures() throws Exception {
        withEndpoint(endpoint -> {
            List<Request> requests = List.of(QUERY, Request.openSession("a", 1), Request.renewSession("1"),
                    Request.closeSession("1", List.of()), Request.renewLock("1", "a", "c", 1),
                    Request.range(Json.object().put("key", "YQ==")), Request.release("1", "a", "c", 1, "r"),
                    Request.acquire(Json.object().put("session_id", "1"), 0), Request.login("a", "b"),
                    Request.renewals(List.of(Request.renewSession("1"))));
            for (int code : List.of(200, 401, 403, 404, 409)) {
                for (String text : List.of("", "<html>", "null", "[]", "{}", "{\"error\":\"no\"}",
                        "{\"acquired\":true,\"renewed\":true,\"session_id\":\"2\",\"fencing_token\":1}")) {
                    status = code;
                    body = text;
                    for (Request request : requests) {
                        assertThrows(IOException.class, () -> send(endpoint, request), code + text + request);
                    }
                }
            }
        });
    }

    @Test
    void unpooledRequestsNeverShareAConnection() throws Exception {
        withEndpoint(endpoint -> {
            for (int i = 0; i < 10; i++) {
                chunked = i % 2 == 0;
                assertEquals(200, send(endpoint, QUERY).status());
            }
            status = 502;
            for (String text : List.of("<html>", "")) {
                body = text;
                for (int i = 0; i < 4; i++) {
                    chunked = i % 2 == 0 && !text.isEmpty();
                    assertThrows(IOException.class, () -> send(endpoint, QUERY));
                }
            }
            synchronized (clientPorts) {
                assertEquals(18, clientPorts.stream().distinct().count(), clientPorts::toString);
            }
        });
    }

    @Test
    void onlyTheWriteRateOfAQuotaIsRetried() throws Exception {
        withEndpoint(endpoint -> {
            status = 429;
            String start = "{\"code\":8,\"message\":\"latchkey: quota exceeded\"";
            for (String text : List.of("{\"error\":\"latchkey: quota exceeded\"}", "{\"code\":8,\"message\":\"proxy\"}",
                    start + ",\"details\":[{\"@type\":\"type.googleapis.com/google.rpc.RetryInfo\"}]}", "<html>")) {
                body = text;
                assertEquals(5 * Clock.SECOND,
                        assertThrows(RetryException.class, () -> send(endpoint, QUERY)).retryAfter);
            }
            body = start + "}";
            assertThrows(LatchkeyException.class, send(endpoint, QUERY)::require);
        });
    }

    @Test
    void endpointGetsNoTokenBeforeItAsks() throws Exception {
        login = new Login(() -> new Credentials("a", "b"), false, Clock.SECOND);
        login.token = "secret";
        withEndpoint(endpoint -> {
            send(endpoint, QUERY);
            assertNull(authorization);
            status = 401;
            body = "{\"error\":\"etcdserver: user name is empty\"}";
            assertThrows(IOException.class, () -> send(endpoint, QUERY));
            assertEquals("secret", authorization);
        });
    }

    @Test
    void sizeLimitOfAProxyIsPermanentForALargeRequest() throws Exception {
        status = 413;
        body = "<html>";
        withEndpoint(endpoint -> {
            assertThrows(LatchkeyException.class, send(endpoint, Request.validate("x".repeat(5000), 1))::require);
            assertThrows(RetryException.class, () -> send(endpoint, QUERY));
        });
    }

    @Test
    void rejectedOriginIsNoLoss() throws Exception {
        status = 403;
        body = "{\"error\":\"latchkey: no\",\"error_code\":\"origin_not_allowed\"}";
        withEndpoint(endpoint -> assertEquals("origin_not_allowed",
                assertThrows(RetryException.class, () -> send(endpoint, QUERY)).code));
    }

    /** Makes one attempt on a new connection. */
    private static Response send(Endpoint endpoint, Request request) throws Exception {
        try {
            return new Call<>(new Signal(), abort -> endpoint.send(new Http.Route(0, false, abort), request))
                    .future().get();
        } catch (ExecutionException e) {
            throw (Exception) e.getCause();
        }
    }

    private interface Check {
        void run(Endpoint endpoint) throws Exception;
    }

    private void withEndpoint(Check check) throws Exception {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", exchange -> {
            try (exchange) {
                synchronized (clientPorts) {
                    clientPorts.add(exchange.getRemoteAddress().getPort());
                }
                authorization = exchange.getRequestHeaders().getFirst("Authorization");
                exchange.getRequestBody().readAllBytes();
                exchange.getResponseHeaders().set("Retry-After", "5");
                exchange.sendResponseHeaders(status, chunked ? 0 : body.isEmpty() ? -1 : body.length());
                exchange.getResponseBody().write(body.getBytes(StandardCharsets.UTF_8));
            }
        });
        server.start();
        Endpoint endpoint = new Endpoint("http://127.0.0.1:" + server.getAddress().getPort(), null, login);
        try {
            check.run(endpoint);
        } finally {
            Loop.execute(endpoint::close);
            server.stop(0);
        }
    }
}
