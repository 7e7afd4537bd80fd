package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests which endpoint gets a client's first request. */
@Timeout(60)
class SpreadTest {
    @Test
    void clientsStartAtEveryEndpoint() throws Exception {
        Set<Integer> used = new HashSet<>();
        for (int i = 0; i < 40 && used.size() < 2; i++) {
            used.add(firstEndpoint());
        }
        assertEquals(Set.of(0, 1), used);
    }

    private static int firstEndpoint() throws Exception {
        CompletableFuture<Integer> first = new CompletableFuture<>();
        HttpServer a = serve(() -> first.complete(0));
        HttpServer b = serve(() -> first.complete(1));
        String endpoints = "127.0.0.1:" + a.getAddress().getPort() + ",127.0.0.1:" + b.getAddress().getPort();
        try (LatchkeyClient client = LatchkeyClient.create(endpoints)) {
            Job.start(() -> client.holders("a"));
            return first.get();
        } finally {
            a.stop(0);
            b.stop(0);
        }
    }

    private static HttpServer serve(Runnable onRequest) throws Exception {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", exchange -> onRequest.run());
        server.start();
        return server;
    }
}
