package io.latchkey;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;

/**
 * The Java worker of e2e/contract: {@code MODE ENDPOINTS NAME TTL_SECONDS ID}. It prints one line per event, and
 * reads one command per line.
 */
public final class ContractWorker {
    private final LatchkeyClient client;
    private final String name;
    private final Duration ttl;
    private final String id;
    /** The reasons to leave the block. */
    private final BlockingQueue<String> exits = new LinkedBlockingQueue<>();
    private volatile boolean closing;

    private ContractWorker(String[] args) {
        client = LatchkeyClient.create(args[1]);
        name = args[2];
        ttl = Duration.ofMillis(Math.round(Double.parseDouble(args[3]) * 1000));
        id = args[4];
    }

    /** Runs until the input ends. */
    public static void main(String[] args) throws IOException, InterruptedException {
        ContractWorker worker = new ContractWorker(args);
        Thread work = new Thread(() -> worker.work(args[0]));
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        System.out.println("ready");
        for (String command = in.readLine(); command != null; command = in.readLine()) {
            switch (command) {
                case "start" -> work.start();
                case "cancel" -> work.interrupt();
                case "close" -> worker.close();
                default -> worker.exits.add(command);
            }
        }
        worker.close();
        work.join();
    }

    private void close() {
        closing = true;
        client.close();
    }

    private void work(String mode) {
        try {
            switch (mode) {
                case "lock" -> lock();
                case "lead" -> client.lead(name, id, ttl, this::lead);
                default -> throw new IllegalArgumentException("unknown mode " + mode);
            }
        } catch (InterruptedException | Thrown e) {
            System.err.println(e);
        } catch (LatchkeyException e) {
            if (!closing || mode.equals("lock")) {
                System.out.println("error " + e);
            }
        }
        System.out.println("done");
    }

    private void lock() throws InterruptedException, Thrown {
        boolean acquired = false;
        try (Grant grant = client.lock(name, LockOptions.ttl(ttl).clientId(id))) {
            acquired = true;
            System.out.println("acquired " + grant.token());
            grant.onLoss(() -> {
                if (!closing) {
                    System.out.println("lost");
                }
                exits.add("lost");
            });
            awaitExit();
        } catch (LockLostException e) {
            if (!acquired) {
                throw e;
            }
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

    private void awaitExit() throws InterruptedException, Thrown {
        if (exits.take().equals("throw")) {
            throw new Thrown();
        }
    }

    private static final class Thrown extends Exception {
        private static final long serialVersionUID = 1L;
    }
}
