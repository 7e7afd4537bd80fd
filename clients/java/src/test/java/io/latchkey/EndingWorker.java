package io.latchkey;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.function.Consumer;

/** The modes of {@link ContractWorker} that test how a hold ends: "work", "service", "nested" and "claim". */
record EndingWorker(LatchkeyClient client, String name, Duration ttl, LockOptions how, Map<String, String> options,
        BlockingQueue<String> commands) {
    void work() throws InterruptedException {
        switch (options.get("form")) {
            case "elect" -> workAsCandidate();
            case "orphan" -> workAsOrphan();
            default -> hold(grant -> {
                System.out.println("acquired " + grant.token());
                grant.onLoss(() -> System.out.println("stopping"));
                while (nextCommand().equals("close_inside")) {
                    closeAndReport();
                }
            });
        }
    }

    void closeAndReport() {
        try {
            client.close();
            System.out.println("closed");
        } catch (LatchkeyException e) {
            System.out.println("close_failed " + e);
        }
    }

    void serve() throws InterruptedException {
        Thread worker = Thread.currentThread();
        CountDownLatch terminated = new CountDownLatch(1);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            terminated.countDown();
            try {
                client.close();
            } catch (LatchkeyException e) { // it has given up waiting for a block
                System.err.println(e);
            }
            try {
                worker.join();
            } catch (InterruptedException e) {
                System.err.println(e);
            }
        }));
        while (terminated.getCount() > 0) {
            hold(grant -> {
                appendToJournal("begin");
                System.out.println("working");
                long end = Clock.now() + Long.parseLong(options.get("work_ms")) * Clock.MILLISECOND;
                Threads.awaitUninterruptibly(new CountDownLatch(1), end);
                appendToJournal("end");
            });
        }
    }

    /** withLockAsync waits without a limit, so none of its errors means that the lock was busy. */
    void nested() throws InterruptedException {
        String inner = options.get("also");
        try {
            client.withLockAsync(name, how, grant -> {
                System.out.println("ran");
                return client.tryAcquireAsync(inner, how, Duration.ZERO).thenCompose(busy -> busy.orElseThrow(
                        () -> new IllegalStateException("lock " + inner + " is busy under " + name)).closeAsync());
            }).get();
        } catch (ExecutionException e) {
            System.out.println("error " + e.getCause());
        }
    }

    void claim() throws InterruptedException {
        while (nextCommand().equals("try")) {
            try {
                Grant grant = client.tryLock(name, how, Duration.ZERO).orElse(null);
                if (grant == null) {
                    System.out.println("skipped");
                } else {
                    grant.close();
                    System.out.println("ran " + grant.token());
                }
            } catch (LatchkeyException e) {
                System.out.println("error " + e);
            }
        }
    }

    /** Runs the work once, in the form block, grant or lead. */
    private void hold(Consumer<Grant> work) throws InterruptedException {
        try {
            switch (options.get("form")) {
                case "block" -> client.withLockAsync(name, how, grant -> {
                    work.accept(grant);
                    return CompletableFuture.completedFuture(null);
                }).get();
                case "lead" -> client.lead(name, "worker", ttl, term -> {
                    work.accept(term);
                    return null;
                });
                default -> {
                    try (Grant grant = client.lock(name, how)) {
                        work.accept(grant);
                    }
                }
            }
        } catch (ExecutionException | LatchkeyException e) {
            System.err.println(e);
        }
    }

    private void workAsCandidate() {
        CompletableFuture<Void> released = new CompletableFuture<>();
        Candidate candidate = client.elect(name, "worker", ttl, token -> {
            System.out.println(token.isPresent() ? "acquired " + token.getAsLong() : "stopping");
            if (token.isEmpty()) {
                released.join();
            }
        });
        while (nextCommand().equals("step_down")) {
            new Thread(candidate::stepDown).start();
        }
        released.complete(null);
    }

    private void workAsOrphan() throws InterruptedException {
        Thread acquiring = new Thread(() -> {
            FencedLock lock = client.newLock(name, how);
            lock.lock();
            System.out.println("acquired " + lock.grant().token());
        });
        acquiring.start();
        acquiring.join();
        System.gc();
        nextCommand();
    }

    /** Ignores interrupts, because the work ignores the signal to stop. */
    private String nextCommand() {
        while (true) {
            try {
                return commands.take();
            } catch (InterruptedException e) {
                System.err.println(e);
            }
        }
    }

    private void appendToJournal(String line) {
        try {
            Files.writeString(Path.of(options.get("journal")), line + "\n", StandardOpenOption.CREATE,
                    StandardOpenOption.APPEND);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
