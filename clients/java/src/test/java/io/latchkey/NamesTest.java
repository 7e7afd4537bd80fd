package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.UnknownHostException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;

/** Tests host names. pom.xml makes the JVM resolve them from a file, and cache only failures. */
class NamesTest extends WithServer {
    static void hosts(String... lines) throws IOException {
        Path file = Path.of(System.getProperty("jdk.net.hosts.file"));
        Files.move(Files.write(file.resolveSibling("hosts.new"), List.of(lines)), file, StandardCopyOption.ATOMIC_MOVE);
    }

    @Test
    void holderOutlastsADnsOutage() throws Exception {
        hosts("127.0.0.1 first.test", "127.0.0.1 second.test");
        Link link = new Link(server.port);
        String endpoints = link.address.replace("127.0.0.1", "first.test") + ",second.test:" + server.port;
        try (LatchkeyClient named = LatchkeyClient.builder(endpoints).ordered().build()) {
            Grant grant;
            try (link) {
                grant = named.lock(name, SHORT_TTL);
                hosts();
                assertThrows(UnknownHostException.class, () -> InetAddress.getByName("first.test"));
                assertEquals(Optional.empty(), client.tryLock(name, LONG, SHORT_TTL));
            }
            assertEquals(1, named.holders(name).size(), "a failover needs no lookup");
            grant.close();
        }
    }

    @Test
    void triesEveryAddress() throws Exception {
        hosts("127.0.0.2 all.test", "127.0.0.3 all.test", "127.0.0.1 all.test"); // refusing, silent and healthy
        try (ServerSocket silent = new ServerSocket(server.port, 50, InetAddress.getByName("127.0.0.3"));
                LatchkeyClient named = LatchkeyClient.create("all.test:" + silent.getLocalPort())) {
            named.lock(name, LONG).close();
        }
    }

    @Test
    void followsAChangedAddress() throws Exception {
        hosts("127.0.0.2 moved.test");
        try (ServerSocket old = new ServerSocket(server.port, 50, InetAddress.getByName("127.0.0.2"));
                LatchkeyClient named = LatchkeyClient.create("moved.test:" + server.port)) {
            Job<Grant> job = Job.start(() -> named.lock(name, LONG));
            Job.start(old::accept).get().close();
            hosts("127.0.0.1 moved.test");
            job.get().close();
        }
    }

    @Test
    void namesOfDockerSwarmAndIpv6Literals() throws Exception {
        hosts("127.0.0.1 stack_locks", "127.0.0.1 locks.1.9xyz");
        for (String host : List.of("stack_locks", "locks.1.9xyz", "[::ffff:127.0.0.1]")) {
            try (LatchkeyClient named = LatchkeyClient.create(host + ":" + server.port)) {
                named.lock(name, LONG).close();
            }
        }
    }
}
