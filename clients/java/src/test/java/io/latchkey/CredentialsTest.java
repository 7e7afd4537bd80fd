package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInfo;
import org.junit.jupiter.api.Timeout;

/** Tests that a client recovers from failed logins and missing permissions. */
@Tag("server")
@Timeout(60)
class CredentialsTest {
    private static final Duration TTL = Duration.ofSeconds(2);
    private static Server server;

    /** The test's user, role and lock. */
    private String name;
    private volatile String secret = "old";

    @BeforeAll
    static void start() throws Exception {
        server = new Server(null, "--bcrypt-cost=4");
        server.awaitReuse();
        addUser("root");
        server.post("/v3/auth/enable", "{}");
        server.token = server.post("/v3/auth/authenticate", "{'name':'root','password':'old'}").get("token").asText();
    }

    @AfterAll
    static void stop() {
        server.close();
    }

    @BeforeEach
    void prepare(TestInfo test) throws Exception {
        name = test.getTestMethod().orElseThrow().getName();
        addUser(name);
        permit("READWRITE");
    }

    @Test
    void helpersOutlastALateSecret() throws Exception {
        Semaphore failures = new Semaphore(0);
        Semaphore terms = new Semaphore(0);
        try (LatchkeyClient client = builder().listener(new ContractWorker.Printer(
                event -> failures.release(event.startsWith("acquire_failed") ? 1 : 0))).requestTimeout(TTL).build()) {
            List<Job<Object>> helpers = new ArrayList<>();
            for (int i = 0; i < 2; i++) {
                helpers.add(Job.start(() -> client.lead(name, "", TTL, term -> {
                    terms.release();
                    Thread.sleep(Long.MAX_VALUE);
                    return null;
                })));
            }
            terms.acquire();
            server.awaitWaiters(name, 1);
            changePassword("new");
            helpers.add(Job.start(() -> {
                client.observeLeader(name, leader -> { });
                return null;
            }));
            failures.acquire(3);
            secret = "new";
            assertTrue(terms.tryAcquire(15, TimeUnit.SECONDS));
            server.awaitWaiters(name, 1);
            helpers.forEach(helper -> assertFalse(helper.task().isDone()));
        }
    }

    @Test
    void callbackIsCalledAgainAfterFourHang() throws Exception {
        Semaphore hang = new Semaphore(0);
        try (LatchkeyClient client = builder().requestTimeout(Duration.ofMillis(400)).credentials(() -> {
            if (hang.getQueueLength() < 4) {
                hang.acquireUninterruptibly();
            }
            return new Credentials(name, secret);
        }).build()) {
            eventually(() -> client.acquireAsync(name, TTL).handle((grant, failure) -> failure == null).get());
        } finally {
            hang.release(100);
        }
    }

    @Test
    void lastGoodCredentialsStandIn() throws Exception {
        AtomicReference<Callable<?>> fault = new AtomicReference<>(() -> null);
        try (LatchkeyClient client = builder().credentials(() -> {
            fault.get().call();
            return new Credentials(name, secret);
        }).build()) {
            client.holders(name);
            for (Callable<?> next : List.<Callable<?>>of(new LinkedBlockingQueue<>()::take, Optional.empty()::get)) {
                fault.set(next);
                changePassword("old"); // ends the token
                assertEquals(List.of(), client.holders(name));
            }
            fault.set(() -> new Semaphore(0).tryAcquire(500, TimeUnit.MILLISECONDS));
            secret = "new";
            changePassword("new");
            assertEquals(List.of(), client.holders(name), "a rejected stand-in must not hide a slow result");
        }
    }

    @Test
    void leaderWithoutReadPermissionStops() throws Exception {
        try (LatchkeyClient client = builder().build()) {
            Job.start(() -> client.lead(name, "", TTL, term -> {
                permit("WRITE");
                server.forceRelease(name, term.token());
                Thread.sleep(Long.MAX_VALUE);
                return null;
            })).failure(PermissionDeniedException.class);
        }
    }

    @Test
    void deniedReleaseIsRetried() throws Exception {
        try (LatchkeyClient client = builder().build()) {
            Grant grant = client.lock(name, WithServer.LONG);
            permit("READ");
            grant.close();
            assertEquals(1, client.holders(name).size());
            permit("READWRITE");
            eventually(() -> client.holders(name).isEmpty());
        }
    }

    @Test
    void restrictedUserReusesASessionWithinItsPermissions() throws Exception {
        try (LatchkeyClient client = builder().build()) {
            String first = ReuseTest.cycle(client, name + "/a", WithServer.LONG);
            assertThrows(PermissionDeniedException.class, () -> client.lock("other", WithServer.LONG));
            assertEquals(first, ReuseTest.cycle(client, name + "/a", WithServer.LONG));
        }
    }

    @Test
    void wrongPasswordFailsACallOnAReusedSession() throws Exception {
        try (LatchkeyClient waits = builder().build(); LatchkeyClient tries = builder().build()) {
            waits.lock(name, WithServer.LONG).close();
            tries.lock(name, WithServer.LONG).close();
            changePassword("new");
            assertThrows(PermissionDeniedException.class, () -> waits.lock(name, WithServer.LONG));
            assertThrows(PermissionDeniedException.class, () -> tries.tryLock(name, WithServer.LONG, Duration.ZERO));
            secret = "new"; // lets the clients close their sessions
        }
    }

    private LatchkeyClient.Builder builder() {
        return LatchkeyClient.builder(server.address).credentials(() -> new Credentials(name, secret));
    }

    private void changePassword(String password) throws Exception {
        server.post("/v3/auth/user/changepw", "{'name':'%s','password':'%s'}", name, password);
    }

    private void permit(String type) throws Exception {
        server.post("/v3/auth/role/grant", "{'name':'%s','perm':{'permType':'%s','key':'%s','range_end':'%s'}}", name,
                type, Json.encode(name + "/"), Json.encode(name + "0"));
    }

    private static void addUser(String user) throws Exception {
        server.post("/v3/auth/role/add", "{'name':'%s'}", user);
        server.post("/v3/auth/user/add", "{'name':'%s','password':'old'}", user);
        server.post("/v3/auth/user/grant", "{'user':'%s','role':'%s'}", user, user);
    }
}
