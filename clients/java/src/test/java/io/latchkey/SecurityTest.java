package io.latchkey;

import static io.latchkey.Server.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.KeyStoreBuilderParameters;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSession;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

@Tag("server")
@Timeout(60)
class SecurityTest {
    private static final Duration TTL = Duration.ofSeconds(2);
    private static Server server;
    private static SSLContext tls;
    private static Path files;

    /** Starts a server with TLS, and a user "worker" who may use the names under jobs/. */
    @BeforeAll
    static void start(@TempDir Path dir) throws Exception {
        files = dir;
        String cert = dir.resolve("cert").toString();
        String key = dir.resolve("key").toString();
        StringBuilder bundle = new StringBuilder();
        for (String subject : List.of("/CN=old", "/CN=new")) { // as in a CA rotation; the server uses the last one
            assertEquals(0, new ProcessBuilder("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                    "ec_paramgen_curve:P-256", "-nodes", "-subj", subject, "-addext",
                    "subjectAltName=IP:127.0.0.1,DNS:secure.test,DNS:stack_locks,DNS:*.wild.test",
                    "-out", cert, "-keyout", key).start().waitFor());
            bundle.append(Files.readString(Path.of(cert)));
        }
        tls = trusting(Files.writeString(dir.resolve("bundle"), bundle));
        server = new Server(tls, "--cert-file", cert, "--key-file", key, "--bcrypt-cost=4");
        for (String user : List.of("root", "worker")) {
            server.post("/v3/auth/role/add", "{'name':'%s'}", user);
            server.post("/v3/auth/user/add", "{'name':'%s','password':'secret'}", user);
            server.post("/v3/auth/user/grant", "{'user':'%s','role':'%s'}", user, user);
        }
        server.post("/v3/auth/role/grant", "{'name':'worker','perm':{'permType':'READWRITE','key':'%s',"
                + "'range_end':'%s'}}", Json.encode("jobs/"), Json.encode("jobs0"));
        server.post("/v3/auth/enable", "{}");
        server.token = server.post("/v3/auth/authenticate", "{'name':'root','password':'secret'}")
                .get("token").asText();
    }

    @AfterAll
    static void stop() {
        server.close();
    }

    static SSLContext trusting(Path caFile) throws Exception {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (InputStream in = Files.newInputStream(caFile)) {
            for (var ca : CertificateFactory.getInstance("X.509").generateCertificates(in)) {
                store.setCertificateEntry("ca" + store.size(), ca);
            }
        }
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return context;
    }

    @Test
    void logsInAgain() throws Exception {
        try (LatchkeyClient client = builder().login("worker", "secret").build()) {
            assertEquals(Optional.empty(), client.leader("jobs/leader")); // the gateway asks for the first login
            try (Grant grant = client.lock("jobs/a", TTL)) {
                server.post("/v3/auth/user/changepw", "{'name':'worker','password':'secret'}"); // ends the token
                Thread.sleep(2500);
                grant.check();
            }
            assertEquals(List.of(), client.holders("jobs/a"));
            assertTrue(client.lead("jobs/leader", "a", TTL, Grant::isHeld));
        }
    }

    @Test
    void readsARejectionWhileItsWriteIsBlocked() {
        try (LatchkeyClient client = builder().login("worker", "secret").build()) {
            LimitsTest.expectTooLarge(
                    Job.start(() -> client.lead("jobs/large", "x".repeat(24 << 20), Server.PATIENCE, Grant::token)));
        }
    }

    @Test
    void absoluteNameMatchesTheCertificate() throws Exception {
        NamesTest.hosts("127.0.0.1 secure.test.");
        try (LatchkeyClient client =
                LatchkeyClient.builder("secure.test.:" + server.port).tls(tls).login("worker", "secret").build()) {
            client.lock("jobs/absolute", Server.PATIENCE).close();
        }
    }

    @Test
    void endpointsShareOneLogin() throws Exception {
        AtomicInteger logins = new AtomicInteger();
        Login login = new Login(() -> {
            logins.incrementAndGet();
            return new Credentials("worker", "secret");
        }, true, Server.PATIENCE.toNanos());
        for (int i = 0; i < 2; i++) {
            Endpoint endpoint = new Endpoint("https://" + server.address, tls, login);
            Request read = Request.validate("jobs/a", 1);
            new Call<>(new Signal(), abort -> endpoint.send(new Http.Route(0, true, abort), read)
                    .whenComplete((response, failure) -> endpoint.close())).await().require();
        }
        assertEquals(1, logins.get());
    }

    @Test
    void denied() {
        Map.of("user name is empty", builder(), "authentication failed", builder().login("worker", "wrong"),
                "permission denied", builder().login("worker", "secret")).forEach((message, builder) -> {
                    try (LatchkeyClient client = builder.build()) {
                        Exception e = assertThrows(PermissionDeniedException.class, () -> client.lock("other", TTL));
                        assertTrue(e.getMessage().contains(message), e::getMessage);
                        assertThrows(PermissionDeniedException.class, () -> client.lead("other", "a", TTL, term -> 0));
                        assertThrows(PermissionDeniedException.class,
                                () -> client.observeLeader("other", leader -> { }));
                    }
                });
    }

    @Test
    void defaultContextIsReadWhenTheClientIsBuilt() throws Exception {
        SSLContext original = SSLContext.getDefault();
        SSLContext.setDefault(tls);
        LatchkeyClient client;
        try {
            client = LatchkeyClient.builder("https://" + server.address).login("worker", "secret").build();
        } finally {
            SSLContext.setDefault(original);
        }
        try (client) {
            assertEquals(List.of(), client.holders("jobs/default"));
        }
    }

    @Test
    void untrustedCertificate() {
        try (LatchkeyClient client =
                LatchkeyClient.builder("https://" + server.address).requestTimeout(Duration.ofSeconds(2)).build()) {
            Exception e = assertThrows(UnavailableException.class, () -> client.lock("jobs/b", TTL));
            assertTrue(e.getMessage().contains("certification path"), e::getMessage);
        }
    }

    @Test
    void certificateMustMatchTheNameAndNotTheAddress() throws Exception {
        NamesTest.hosts("127.0.0.2 secure.test", "127.0.0.1 secure.test", "127.0.0.1 wrong.test");
        try (LatchkeyClient right =
                        LatchkeyClient.builder("secure.test:" + server.port).tls(tls).login("worker", "secret").build();
                LatchkeyClient wrong =
                        LatchkeyClient.builder("wrong.test:" + server.port).tls(tls).requestTimeout(TTL).build()) {
            right.lock("jobs/named", TTL).close();
            Exception e = assertThrows(UnavailableException.class, () -> wrong.holders("jobs/named"));
            assertTrue(e.getMessage().contains("matching wrong.test"), e::getMessage);
        }
    }

    @Test
    void waitersLeaveTheHolderItsConnection() throws Exception {
        CountDownLatch unblock = new CountDownLatch(1);
        AtomicBoolean hang = new AtomicBoolean();
        SSLContext slow = checking(() -> Threads.awaitUninterruptibly(unblock, hang.get() ? Clock.FOREVER : 0));
        try (LatchkeyClient client = builder().tls(slow).login("worker", "secret").build()) {
            Grant grant = client.lock("jobs/burst", TTL);
            long firstExpiry = Clock.now() + grant.remaining().toNanos();
            eventually(() -> Clock.now() + grant.remaining().toNanos() > firstExpiry + TTL.toNanos() / 8);
            hang.set(true);
            var resumable = slow.getClientSessionContext();
            resumable.getIds().asIterator().forEachRemaining( // a session also invalidates its children
                    id -> Optional.ofNullable(resumable.getSession(id)).ifPresent(SSLSession::invalidate));
            for (int i = 0; i < 10; i++) {
                client.acquireAsync("jobs/burst", WithServer.LONG);
            }
            Thread.sleep(TTL.toMillis());
            unblock.countDown();
            grant.check();
        } finally {
            unblock.countDown();
        }
    }

    @Test
    void keyManagerNeverRunsOnTheLoop() throws Exception {
        String cert = files.resolve("cert").toString();
        String key = files.resolve("key").toString();
        File both = files.resolve("p12").toFile();
        Jvm.run(List.of("openssl", "pkcs12", "-export", "-in", cert, "-inkey", key, "-out", both.toString(),
                "-passout", "pass:secret"));
        KeyStore store = KeyStore.getInstance(both, "secret".toCharArray());
        List<String> callers = new CopyOnWriteArrayList<>();
        KeyManagerFactory keys = KeyManagerFactory.getInstance("PKIX");
        keys.init(new KeyStoreBuilderParameters(new KeyStore.Builder() {
            @Override
            public KeyStore getKeyStore() {
                callers.add(Thread.currentThread().getName());
                return store;
            }

            @Override
            public KeyStore.ProtectionParameter getProtectionParameter(String alias) {
                return new KeyStore.PasswordProtection("secret".toCharArray());
            }
        }));
        TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
        trust.init(store);
        List<SSLContext> contexts = List.of(SSLContext.getInstance("TLSv1.2"), SSLContext.getInstance("TLSv1.3"));
        for (SSLContext context : contexts) {
            context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
        }
        try (Server mutual = new Server(contexts.get(0), "--cert-file", cert, "--key-file", key, "--client-cert-auth",
                "--trusted-ca-file", cert)) {
            callers.clear();
            for (SSLContext context : contexts) {
                try (LatchkeyClient client = LatchkeyClient.builder(mutual.address).tls(context).build()) {
                    client.lock("mutual", WithServer.LONG).close();
                }
            }
        }
        assertTrue(!callers.isEmpty() && callers.stream().allMatch(thread -> thread.startsWith("latchkey-tls")),
                callers::toString);
    }

    @Test
    void bodiesSpanManyRecords() throws Exception {
        String value = "0123456789".repeat(45_000);
        try (LatchkeyClient client = builder().login("worker", "secret").build()) {
            assertTrue(client.lead("jobs/large", value, Server.PATIENCE, term -> client.leader("jobs/large"))
                    .orElseThrow().value().equals(value));
        }
    }

    @Test
    void rotationKeepsHoldersWaitersAndCandidates() throws Exception {
        server.post("/v3/auth/user/add", "{'name':'rotating','password':'old'}");
        server.post("/v3/auth/user/grant", "{'user':'rotating','role':'worker'}");
        AtomicInteger calls = new AtomicInteger(Integer.MIN_VALUE);
        Callable<Credentials> callback = () -> {
            int call = calls.incrementAndGet();
            if (call == 3) {
                throw new IOException("the vault is down");
            } else if (call == 4) {
                Thread.sleep(Long.MAX_VALUE);
            }
            return new Credentials("rotating", call < 6 ? "old" : "new");
        };
        Duration ttl = Duration.ofSeconds(10);
        try (LatchkeyClient client = builder().credentials(callback).build()) {
            Grant grant = client.lock("jobs/rotated", ttl);
            CompletableFuture<Grant> waiter = client.acquireAsync("jobs/rotated", ttl);
            long token = server.awaitWaiters("jobs/rotated", 1).get(0);
            Job<Long> candidate = Job.start(() -> client.lead("jobs/rotated", "", ttl, Grant::token));
            long term = server.awaitWaiters("jobs/rotated", 2).get(1);
            calls.set(0);
            server.post("/v3/auth/user/changepw", "{'name':'rotating','password':'new'}");
            assertThrows(PermissionDeniedException.class, () -> client.lock("jobs/fresh", ttl));
            grant.close();
            assertTrue(waiter.get().token() >= token);
            waiter.get().close();
            assertEquals(term, candidate.get());
            assertEquals(Optional.of("permission_denied"),
                    assertThrows(PermissionDeniedException.class, () -> client.holders("other")).errorCode());
        }
    }

    @Test
    void loginIsOptionalWithoutAuthentication() throws Exception {
        try (LatchkeyClient client = LatchkeyClient.builder(Server.shared().address).login("a", "b").build()) {
            assertTrue(client.lock("optional-login", TTL).isHeld());
        }
    }

    @Test
    void hungCertificateChecksStopNoOtherHandshake() throws Exception {
        int count = Math.max(2, Runtime.getRuntime().availableProcessors() / 2);
        Semaphore hang = new Semaphore(0);
        AtomicInteger checks = new AtomicInteger();
        SSLContext hanging = checking(() -> {
            if (checks.incrementAndGet() <= count) {
                hang.acquireUninterruptibly();
            }
        });
        try (LatchkeyClient stuck = builder().tls(hanging).login("worker", "secret").build();
                LatchkeyClient other = builder().login("worker", "secret").build()) {
            for (int i = 0; i < count; i++) {
                stuck.acquireAsync("jobs/hung" + i, TTL);
            }
            eventually(() -> hang.getQueueLength() == count);
            assertEquals(List.of(), other.holders("jobs/hung"));
            assertEquals(List.of(), stuck.holders("jobs/hung"));
        } finally {
            hang.release(count);
        }
    }

    @Test
    void nameWithAnUnderscoreIsVerified() throws Exception {
        NamesTest.hosts("127.0.0.1 stack_locks", "127.0.0.1 a_b.wild.test", "127.0.0.1 stack_other",
                "127.0.0.1 a_b.c.wild.test");
        for (String host : List.of("stack_locks", "a_b.wild.test", "[::ffff:127.0.0.1]")) {
            assertEquals(200, post(host, tls).get().status(), host);
        }
        for (String host : List.of("stack_other", "a_b.c.wild.test")) {
            Exception e = assertThrows(ExecutionException.class, post(host, tls)::get);
            assertTrue(e.getMessage().contains("matching " + host), e::getMessage);
        }
        Exception e = assertThrows(ExecutionException.class, post("stack_locks", null)::get);
        assertTrue(e.getMessage().contains("certification path"), e::getMessage);
    }

    private static CompletableFuture<Response> post(String host, SSLContext context) {
        Endpoint endpoint = new Endpoint(Endpoint.parse(host + ":" + server.port, true), context, null);
        Request login = Request.login("worker", "secret");
        return new Call<>(new Signal(), abort -> endpoint.send(new Http.Route(0, false, abort), login)
                .whenComplete((response, failure) -> endpoint.close())).future();
    }

    /** Returns a context that runs an action in place of each certificate check. */
    private static SSLContext checking(Runnable action) throws Exception {
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, new TrustManager[] {new X509TrustManager() {
            @Override
            public void checkClientTrusted(X509Certificate[] chain, String type) {
                throw new UnsupportedOperationException();
            }

            @Override
            public void checkServerTrusted(X509Certificate[] chain, String type) {
                action.run();
            }

            @Override
            public X509Certificate[] getAcceptedIssuers() {
                return new X509Certificate[0];
            }
        }}, null);
        return context;
    }

    private static LatchkeyClient.Builder builder() {
        return LatchkeyClient.builder(server.address).tls(tls);
    }
}
