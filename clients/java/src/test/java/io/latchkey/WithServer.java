package io.latchkey;

import java.time.Duration;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.TestInfo;
import org.junit.jupiter.api.Timeout;

/** Gives each test a client of the shared server, and a lock name of its own. */
@Tag("server")
@Timeout(60)
abstract class WithServer {
    /** Outlasts a test, so that an expiry cannot pass for a release. */
    static final LockOptions LONG = LockOptions.ttl(Duration.ofMinutes(2));
    static final Duration SHORT_TTL = Duration.ofSeconds(2);

    Server server;
    LatchkeyClient client;
    String name;

    @BeforeEach
    void connect(TestInfo test) throws Exception {
        server = Server.shared();
        client = LatchkeyClient.create(server.address);
        name = test.getTestMethod().orElseThrow().getName();
    }

    String closedMessage() {
        return "the client is closed (lock \"" + name + "\")";
    }

    @AfterEach
    void disconnect() {
        client.close();
    }
}
