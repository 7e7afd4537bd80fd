package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

class ArgumentsTest {
    private static final LockOptions OPTIONS = LockOptions.ttl(Duration.ofSeconds(5));

    @Test
    void endpoints() {
        assertEquals("http://[::1]:2379", Endpoint.parse(" [::1]:2379 ", false));
        assertEquals("https://localhost:1", Endpoint.parse("localhost:1", true));
        assertEquals("https://localhost/locks", Endpoint.parse("https://localhost/locks/", false));
        for (String bad : List.of("", "localhost", "localhost:0", "localhost:70000", "localhost:x", "localhost:1,",
                "a_b", "a_b:0", "a_b:70000", "a_b:x", "a..b:1", "1.2.3.999:1", "::1:2379", "http:///a",
                "ftp://localhost:1", "http://localhost:1?a", "local host:1", "http://user:secret@localhost:1")) {
            Exception e = assertThrows(IllegalArgumentException.class, () -> LatchkeyClient.create(bad), bad);
            assertFalse(e.getMessage().contains("secret"));
        }
        assertThrows(IllegalArgumentException.class, () -> Endpoint.parse("http://localhost:1", true));
    }

    @Test
    void hostHeaderOmitsTheDefaultPort() {
        Map.of("https://a.test:443/p", "a.test", "http://[::1]:80", "[::1]", "https://a.test", "a.test",
                "http://a.test:443", "a.test:443", "https://[::1]:80", "[::1]:80", "http://a_b", "a_b",
                "http://a_b:1", "a_b:1", "http://[fe80::1%25lo]:1", "[fe80::1]:1")
                .forEach((url, host) -> assertEquals(host, Http.hostHeader(URI.create(url))));
    }

    @Test
    void options() {
        assertThrows(IllegalArgumentException.class, () -> LockOptions.ttl(Duration.ZERO));
        assertThrows(IllegalArgumentException.class, () -> LockOptions.ttl(Duration.ofSeconds(-1)));
        assertThrows(IllegalArgumentException.class, () -> OPTIONS.permits(0, 1));
        assertThrows(IllegalArgumentException.class, () -> OPTIONS.permits(3, 2));
        assertThrows(IllegalArgumentException.class, () -> OPTIONS.shared().permits(1, 2));
        assertThrows(IllegalArgumentException.class, () -> OPTIONS.permits(1, 2).shared());
        assertThrows(IllegalArgumentException.class, () -> OPTIONS.clientId(""));
        Duration day = Duration.ofDays(1);
        assertThrows(IllegalArgumentException.class, () -> OPTIONS.holdAtMost(Duration.ZERO));
        assertThrows(IllegalArgumentException.class, () -> OPTIONS.holdAtLeast(day.negated()));
        assertThrows(IllegalArgumentException.class, () -> OPTIONS.holdAtMost(day).holdAtLeast(day.plusNanos(1)));
        assertThrows(IllegalArgumentException.class, () -> OPTIONS.holdAtLeast(day).holdAtMost(day.minusNanos(1)));
        assertFalse(new Credentials("user", "secret").toString().contains("secret"));
    }

    @Test
    void names() throws IOException {
        try (LatchkeyClient client = LatchkeyClient.create("127.0.0.1:" + Server.freePort())) {
            assertThrows(IllegalArgumentException.class, () -> client.lock("", OPTIONS));
            assertThrows(IllegalArgumentException.class, () -> client.lock("a\ud800", OPTIONS));
            assertThrows(IllegalArgumentException.class, () -> client.lockAll(List.of(), OPTIONS));
            assertThrows(IllegalArgumentException.class, () -> client.leader(""));
        }
        // The server sorts by UTF-8, which differs from the order of Java's strings.
        assertEquals(List.of("\uffee", "\ud83d\udd11"), Locks.checkNames(List.of("\ud83d\udd11", "\uffee", "\uffee")));
    }
}
