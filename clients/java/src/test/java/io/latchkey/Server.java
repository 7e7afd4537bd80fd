package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import javax.net.ssl.SSLContext;

/** A real server, which LATCHKEY_E2E_RIG runs until {@link #close} or the end of this JVM. */
final class Server implements AutoCloseable {
    static final Duration PATIENCE = Duration.ofSeconds(30);

    private static Server shared;

    final int port;
    final String address;
    /** The auth token of this class's own requests. */
    String token;
    private final HttpClient http;
    private final String url;
    private final Process rig;

    /** Starts a server. The context is null without TLS. */
    Server(SSLContext tls, String... flags) throws Exception {
        HttpClient.Builder builder =
                HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).proxy(HttpClient.Builder.NO_PROXY);
        http = (tls == null ? builder : builder.sslContext(tls)).build();
        List<String> command = new ArrayList<>(List.of(System.getenv("LATCHKEY_E2E_RIG"), "1"));
        command.addAll(List.of(flags));
        Path log = Files.createTempFile(Path.of("target"), "server", ".log");
        rig = new ProcessBuilder(command).redirectError(log.toFile()).start();
        String announcement = rig.inputReader().readLine();
        assertNotNull(announcement, "the server does not start: " + Files.readString(log));
        JsonNode node = Json.parse(announcement.getBytes(StandardCharsets.UTF_8)).path(0);
        address = node.path("address").asText();
        url = node.path("url").asText();
        port = URI.create(url).getPort();
    }

    static synchronized Server shared() throws Exception {
        if (shared == null) {
            shared = new Server(null);
        }
        return shared;
    }

    static int freePort() throws IOException {
        try (ServerSocket socket = new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"))) {
            return socket.getLocalPort();
        }
    }

    static void eventually(Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + PATIENCE.toNanos();
        while (!condition.call()) {
            assertTrue(System.nanoTime() - deadline < 0, "the condition was not met in time");
            Thread.sleep(10);
        }
    }

    /** Posts JSON that is written with single quotes. */
    JsonNode post(String path, String json, Object... args) throws Exception {
        return send(request(path).POST(HttpRequest.BodyPublishers.ofString(json.replace('\'', '"').formatted(args))));
    }

    /** Returns the tokens of a lock's "holders" or "waiters". */
    List<Long> tokens(String name, String role) throws Exception {
        return send(request("/api/v1/locks/" + name)).path(role).findValues("fencing_token").stream()
                .map(JsonNode::asLong).toList();
    }

    List<Long> awaitWaiters(String name, int count) throws Exception {
        eventually(() -> tokens(name, "waiters").size() == count);
        return tokens(name, "waiters");
    }

    /** A new server rejects a minimum hold until it has set its cluster version. */
    void awaitMinimumHolds(String name) throws Exception {
        eventually(() -> {
            try {
                return post("/api/v1/locks/acquire", "{'lock_key':'%s-probe','client_id':'a',"
                        + "'lease_time_ms':2000,'hold_at_least_ms':1}", name).has(Request.MINIMUM);
            } catch (AssertionError rejected) {
                return false;
            }
        });
    }

    /** A new server names no span until it has set its cluster version. */
    void awaitReuse() throws Exception {
        eventually(() -> post("/api/v1/sessions", "{'lock_key':'probe','ttl_ms':2000}").has("span"));
    }

    void split(String key) throws Exception {
        Process command = new ProcessBuilder(System.getenv("LATCHKEY_E2E_BINARY"), "shard", "split", "--endpoints",
                url, key).redirectErrorStream(true).start();
        String output = new String(command.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        assertEquals(0, command.waitFor(), output);
    }

    void forceRelease(String name, long fencingToken) throws Exception {
        post("/api/v1/locks/force-release", "{'lock_key':'%s','fencing_token':%s}", name, fencingToken);
    }

    /** Revokes the lease of a lock's first holder or waiter. */
    void revokeLease(String name, String role) throws Exception {
        String session = send(request("/api/v1/locks/" + name)).path(role).findValue("session_id").asText();
        post("/v3/lease/revoke", "{'ID':'%s'}", Long.parseUnsignedLong(session, 16));
    }

    @Override
    public void close() {
        rig.destroy();
    }

    private HttpRequest.Builder request(String path) {
        HttpRequest.Builder builder = HttpRequest.newBuilder(URI.create(url + path)).timeout(PATIENCE);
        return token == null ? builder : builder.header("Authorization", token);
    }

    private JsonNode send(HttpRequest.Builder request) throws Exception {
        HttpResponse<byte[]> response = http.send(request.build(), HttpResponse.BodyHandlers.ofByteArray());
        JsonNode body = Json.parse(response.body());
        assertEquals(200, response.statusCode(), body::toString);
        return body;
    }
}
