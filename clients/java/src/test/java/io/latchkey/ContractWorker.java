package io.latchkey;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/**
 * The Java worker of e2e/contract: {@code MODE ENDPOINTS NAME TTL_SECONDS ID [OPTION=VALUE...]}. It prints one line per
 * event, and reads one command per line.
 */
public final class ContractWorker {
    private final LatchkeyClient.Builder builder;
    private final LatchkeyClient client;
    private final String name;
    private final Duration ttl;
    private final String id;
    private final EndingWorker ending;
    /** The reasons to leave the block. */
    private final BlockingQueue<String> exits = new LinkedBlockingQueue<>();
    private final Map<String, String> options = new HashMap<>();
    private final CompletableFuture<Void> inputEnded = new CompletableFuture<>();
    private final CompletableFuture<Candidate> elected = new CompletableFuture<>();
    private volatile boolean closing;
    private boolean exiting;

    private ContractWorker(String[] args) throws IOException, GeneralSecurityException {
        Arrays.stream(args).skip(5).map(arg -> arg.split("=", 2)).forEach(pair -> options.put(pair[0], pair[1]));
        builder = LatchkeyClient.builder(args[1]).ordered();
        if (options.containsKey("ca")) {
            builder.tls(trusting(Path.of(options.get("ca"))));
        }
        if (options.containsKey("credentials")) {
            builder.credentials(() -> {
                String[] pair = Files.readString(Path.of(options.get("credentials"))).split(":", 2);
                return new Credentials(pair[0], pair[1]);
            });
        }
        if (options.containsKey("listener")) {
            builder.listener(new Printer(this::onEvent));
        }
        if (args[0].equals("claim")) {
            builder.requestTimeout(millis("wait_ms").orElseThrow());
        }
        client = builder.build();
        name = args[2];
        ttl = Duration.ofMillis(Math.round(Double.parseDouble(args[3]) * 1000));
        id = args[4];
        ending = new EndingWorker(client, name, ttl, bounded(), options, exits);
    }

    /** Runs until the input ends. */
    public static void main(String[] args) throws IOException, GeneralSecurityException, InterruptedException {
        ContractWorker worker = new ContractWorker(args);
        Thread work = new Thread(() -> worker.work(args[0]));
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        System.out.println("ready");
        for (String command = in.readLine(); command != null; command = in.readLine()) {
            if (args[0].equals("work") && !command.equals("start")) {
                worker.steerWork(command);
                continue;
            }
            switch (command) {
                case "start" -> work.start();
                case "cancel" -> work.interrupt();
                case "close" -> worker.close();
                case "ask" -> System.out.println("token " + worker.elected.join().token().orElse(0));
                case "step_down" -> worker.elected.join().stepDown();
                default -> worker.exits.add(command);
            }
        }
        worker.close();
        worker.inputEnded.complete(null);
        work.join();
    }

    private static SSLContext trusting(Path authorities) throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (InputStream in = Files.newInputStream(authorities)) {
            for (Certificate certificate : CertificateFactory.getInstance("X.509").generateCertificates(in)) {
                store.setCertificateEntry("ca-" + store.size(), certificate);
            }
        }
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return context;
    }

    private void steerWork(String command) {
        if (command.equals("close")) {
            new Thread(ending::closeAndReport).start();
        } else {
            exits.add(command);
        }
    }

    private void close() {
        closing = true;
        try {
            client.close();
        } finally {
            exits.add("closed");
        }
    }

    private void work(String mode) {
        try {
            switch (mode) {
                case "lock" -> lock();
                case "lead" -> client.lead(name, id, ttl, this::lead);
                case "reuse" -> reuse();
                case "elect" -> elect();
                case "schedule" -> schedule();
                case "work" -> ending.work();
                case "service" -> ending.serve();
                case "nested" -> ending.nested();
                case "claim" -> ending.claim();
                case "fleet" -> fleet();
                case "burst" -> burst();
                default -> throw new IllegalArgumentException("unknown mode " + mode);
            }
        } catch (InterruptedException | Thrown e) {
            System.err.println(e);
        } catch (LatchkeyException e) {
            if (!closing || mode.equals("lock")) {
                System.out.println("error " + e);
            }
        }
        if (exiting) {
            close();
            Runtime.getRuntime().halt(0);
        }
        System.out.println("done");
    }

    private void onEvent(String event) {
        if (options.get("listener").equals("block")) {
            new Semaphore(0).acquireUninterruptibly();
        }
        System.out.println("event " + event);
        if (options.get("listener").equals("throw")) {
            throw new IllegalStateException("the listener throws");
        }
    }

    private Optional<Duration> millis(String option) {
        return Optional.ofNullable(options.get(option)).map(Long::parseLong).map(Duration::ofMillis);
    }

    private LockOptions bounded() {
        LockOptions how = LockOptions.ttl(ttl);
        how = millis("hold_at_most_ms").map(how::holdAtMost).orElse(how);
        return millis("hold_at_least_ms").map(how::holdAtLeast).orElse(how);
    }

    private void lock() throws InterruptedException, Thrown {
        LockOptions how = bounded().clientId(id);
        Optional<Duration> wait = millis("wait_ms");
        List<String> names = List.of(name, options.getOrDefault("also", name));
        for (int left = Integer.parseInt(options.getOrDefault("attempts", "1")); left > 0; left--) {
            Optional<Grant> grant = wait.isEmpty() ? Optional.of(client.lockAll(names, how))
                    : client.tryLockAll(names, how, wait.get());
            if (grant.isPresent()) {
                hold(grant.get());
                return;
            }
            System.out.println("timeout");
        }
    }

    private void reuse() throws InterruptedException {
        for (String command = exits.take(); command.startsWith("lock"); command = exits.take()) {
            try {
                try (Grant grant = client.lock(name + command.substring("lock".length()).strip(), ttl)) {
                    System.out.println("acquired " + grant.token());
                    if (!exits.take().equals("release")) {
                        return;
                    }
                }
                System.out.println("released");
            } catch (LatchkeyException e) {
                System.out.println("error " + e);
                if (closing) {
                    return;
                }
            }
        }
    }

    private void hold(Grant grant) throws InterruptedException, Thrown {
        try (grant) {
            System.out.println("acquired " + grant.token(name));
            grant.onLoss(() -> {
                try {
                    grant.check();
                } catch (LockLostException e) {
                    if (!closing) {
                        System.out.println(e.holdLimitReached() ? "lost hold_limit" : "lost");
                    }
                }
                exits.add("lost");
            });
            awaitExit();
        } catch (LockLostException e) {
            System.err.println(e);
        }
    }

    private Void lead(Grant term) throws Thrown {
        System.out.println("leading " + term.token());
        try {
            awaitExit();
        } catch (InterruptedException e) {
            System.out.println("stopped");
        }
        return null;
    }

    private void elect() throws InterruptedException {
        try (Candidate candidate = client.elect(name, id, ttl,
                token -> System.out.println(token.isPresent() ? "leading " + token.getAsLong() : "stopped"))) {
            elected.complete(candidate);
            candidate.onFailure(e -> System.out.println("error " + e));
            exiting = exits.take().equals("exit");
        }
    }

    private void schedule() throws InterruptedException {
        Thread ticks = new Thread(() -> {
            while (!closing) {
                try {
                    runNextTick();
                } catch (InterruptedException | LatchkeyException e) {
                    System.err.println(e);
                }
            }
        });
        ticks.setDaemon(true);
        ticks.start();
        exiting = exits.take().equals("exit");
    }

    private void runNextTick() throws InterruptedException {
        long skew = millis("skew_ms").orElse(Duration.ZERO).toMillis();
        long tick = (System.currentTimeMillis() + skew) / count("period_ms") + 1;
        long due = tick * count("period_ms") - skew;
        while (System.currentTimeMillis() < due) {
            TimeUnit.MILLISECONDS.sleep(due - System.currentTimeMillis());
        }
        LockOptions how = LockOptions.ttl(ttl).clientId(id).holdAtLeast(millis("hold_at_least_ms").orElseThrow());
        try (Grant grant = client.tryLock(name, how, Duration.ZERO).orElse(null)) {
            if (grant != null && System.currentTimeMillis() - due <= count("late_ms")) {
                System.out.println("ran " + tick + " " + grant.token());
                Thread.sleep(100);
            }
        }
    }

    private void fleet() {
        List<LatchkeyClient> clients = Stream.generate(builder::build).limit(count("clients")).toList();
        long began = System.nanoTime();
        for (int i = 0; i < clients.size(); i++) {
            int number = i;
            Thread service = new Thread(() -> service(clients.get(number), number, began));
            service.setDaemon(true);
            service.start();
        }
        inputEnded.join();
    }

    private void service(LatchkeyClient own, int number, long began) {
        long period = millis("period_ms").orElseThrow().toNanos();
        try {
            TimeUnit.NANOSECONDS.sleep(ttl.toNanos() / 4 * number / count("clients"));
            longHold(own, number);
            for (long due = began + period * number / count("clients"); !closing; due += period) {
                TimeUnit.NANOSECONDS.sleep(due - System.nanoTime());
                own.lock(name + "/cycle-" + number, ttl).close();
                System.out.println("cycled " + number);
            }
        } catch (InterruptedException | LatchkeyException e) {
            System.out.println("error " + e);
        }
    }

    private void longHold(LatchkeyClient own, int number) throws InterruptedException {
        Grant grant = own.lock(name + "/hold-" + number, ttl);
        System.out.println("acquired " + grant.token());
        grant.onLoss(() -> {
            System.out.println("lost");
            exits.add("lost");
        });
    }

    private void burst() throws InterruptedException {
        longHold(client, 0);
        exits.take();
        LockOptions how = LockOptions.ttl(millis("burst_ttl_ms").orElseThrow());
        AtomicInteger grants = new AtomicInteger();
        CompletableFuture<?>[] tries = new CompletableFuture<?>[count("locks")];
        Arrays.setAll(tries, i -> client.tryAcquireAsync(name + "/burst-" + i, how, Duration.ZERO)
                .thenApply(Optional::orElseThrow)
                .thenCompose(grant -> {
                    grants.incrementAndGet();
                    return grant.closeAsync();
                })
                .exceptionally(e -> {
                    System.err.println(e);
                    return null;
                }));
        CompletableFuture.allOf(tries).join();
        System.out.println("granted " + grants);
        inputEnded.join();
    }

    private int count(String option) {
        return Integer.parseInt(options.get(option));
    }

    private void awaitExit() throws InterruptedException, Thrown {
        String exit = exits.take();
        exiting = exit.equals("exit");
        if (exit.equals("throw")) {
            throw new Thrown();
        }
    }

    /** Turns each event into a line. */
    record Printer(Consumer<String> out) implements LatchkeyListener {
        @Override
        public void acquired(String name, Duration waited) {
            out.accept("acquired " + name + " " + waited.toMillis());
        }

        @Override
        public void acquireFailed(String name, Duration waited, Optional<Throwable> cause) {
            out.accept("acquire_failed " + name + " " + waited.toMillis());
        }

        @Override
        public void released(String name, Duration held) {
            out.accept("released " + name + " " + held.toMillis());
        }

        @Override
        public void lost(String name, Duration held, LockLostException cause) {
            out.accept("lost " + name + " " + held.toMillis() + " " + cause.reason().name().toLowerCase(Locale.ROOT));
        }

        @Override
        public void renewalFailed(String name, LatchkeyException cause) {
            out.accept("renewal_failed");
        }

        @Override
        public void failedOver(String endpoint) {
            out.accept("failover " + endpoint);
        }
    }

    private static final class Thrown extends Exception {
        private static final long serialVersionUID = 1L;
    }
}
