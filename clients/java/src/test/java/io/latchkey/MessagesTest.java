package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;

class MessagesTest extends WithServer {
    @Test
    void errorsQuoteNoFailureFromBeforeARecovery() throws Exception {
        try (Link link = new Link(server.port);
                LatchkeyClient linked = LatchkeyClient.builder(link.address).requestTimeout(SHORT_TTL).build()) {
            Grant busy = client.lock(name, LONG);
            CompletableFuture<Grant> waiter = linked.acquireAsync(name, LONG);
            server.awaitWaiters(name, 1);
            link.reset();
            busy.close();
            waiter.get().close();

            Grant grant = linked.lock(name, SHORT_TTL);
            link.down = true;
            link.silence();
            String timeout = assertThrows(UnavailableException.class, () -> linked.holders(name)).getMessage();
            eventually(() -> !grant.isHeld());
            link.down = false;
            String loss = assertThrows(LockLostException.class, grant::close).getMessage();
            assertTrue(loss.endsWith("its lease was not renewed in time"), loss);
            assertTrue(timeout.contains("last failure: no response"), timeout);
        }
    }
}
