package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.PriorityQueue;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.IntToDoubleFunction;

/** A transport with modelled nodes and virtual time, on the test's thread. A double is a time in seconds. */
final class Simulation extends Transport {
    static final double FAST = 0.005;
    static final double NEVER = 1e6;
    /** In place of a latency, this fails an attempt. A latency of -N refuses it with a Retry-After of N. */
    static final double FAIL = 0;

    final List<Integer> sent = new ArrayList<>();
    int targets = 3;
    int moves;
    int dials;
    int open;
    int mostOpen;

    private final List<IntToDoubleFunction> models = new ArrayList<>();
    private final Queue<Task> tasks =
            new PriorityQueue<>(Comparator.comparingLong(Task::due).thenComparingLong(Task::order));
    private long time;
    private long order;

    private record Task(long due, long order, Runnable action, Future<?> handle) {
    }

    Simulation() {
        super(List.of(new Endpoint("http://127.0.0.1:1", null, null)), null, nanos(10), REFRESH);
    }

    /** The model maps a target to an attempt's latency. The result is the call's duration, or NEVER after a timeout. */
    CompletableFuture<Double> call(IntToDoubleFunction model, Window.Rank rank) {
        return timed(send(request(model, rank), closed, timeout));
    }

    CompletableFuture<Double> call(IntToDoubleFunction model) {
        return call(model, Window.Rank.STEP);
    }

    CompletableFuture<Double> renewal(IntToDoubleFunction model, double ttl) {
        Retry.Lease lease = new Retry.Lease(nanos(ttl), time + nanos(0.7 * ttl), e -> { });
        return timed(renew(request(model, Window.Rank.INITIAL), closed, lease));
    }

    CompletableFuture<Double> waiter(IntToDoubleFunction model) {
        Request request = request(model, Window.Rank.STEP);
        return timed(new Wait(this, List.of("lock"), most -> request, closed, time + nanos(60), false).run());
    }

    double await(CompletableFuture<Double> result) {
        while (!result.isDone()) {
            assertTrue(order < 5_000_000, "the client spins");
            Task task = tasks.remove();
            time = Math.max(time, task.due());
            if (!task.handle().isCancelled()) {
                task.action().run();
            }
        }
        return result.join();
    }

    void sleep(double seconds) {
        CompletableFuture<Double> elapsed = new CompletableFuture<>();
        schedule(nanos(seconds), () -> elapsed.complete(seconds));
        await(elapsed);
    }

    /** Lets time pass without running any task. */
    void pauseProcess(double seconds) {
        time += nanos(seconds);
    }

    double seconds() {
        return (double) time / Clock.SECOND;
    }

    @Override
    long now() {
        return time;
    }

    @Override
    void execute(Runnable task) {
        schedule(0, task);
    }

    @Override
    Future<?> schedule(long delay, Runnable action) {
        Task task = new Task(time + Math.max(0, delay), order++, action, new CompletableFuture<>());
        tasks.add(task);
        return task.handle();
    }

    @Override
    int after(int target) {
        return (target + 1) % targets;
    }

    @Override
    void moved(int old, Attempts.Attempt evidence) {
        moves++;
    }

    @Override
    CompletableFuture<Response> attempt(int target, Request request, boolean pooled, Signal abort) {
        sent.add(target);
        dials += pooled ? 0 : 1;
        double latency = models.get(request.body().path("model").asInt()).applyAsDouble(target);
        if (latency <= FAIL) {
            return CompletableFuture.failedFuture(latency == FAIL ? new IOException("reset") : refusal((int) -latency));
        }
        mostOpen = Math.max(mostOpen, ++open);
        CompletableFuture<Response> result = new CompletableFuture<>();
        schedule(nanos(latency), () -> result.complete(new Response(200, Json.object(), 0)));
        abort.add(() -> result.cancel(false));
        return result.whenComplete((response, failure) -> open--);
    }

    private Request request(IntToDoubleFunction model, Window.Rank rank) {
        models.add(model);
        return new Request("/", Json.object().put("model", models.size() - 1), body -> true, rank);
    }

    private CompletableFuture<Double> timed(CompletableFuture<Response> result) {
        double began = seconds();
        return result.handle((response, e) -> {
            assertTrue(e == null || Loop.cause(e) instanceof UnavailableException, () -> e.toString());
            return response == null ? NEVER : seconds() - began;
        });
    }

    private static RetryException refusal(int retryAfter) {
        Reply reply = new Reply();
        String text = "HTTP/1.1 429 Busy\r\nRetry-After: " + retryAfter + "\r\nContent-Length: 0\r\n\r\n";
        try {
            reply.parse(ByteBuffer.wrap(text.getBytes(StandardCharsets.US_ASCII)));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
        return new RetryException("busy", null, reply);
    }

    private static long nanos(double seconds) {
        return (long) (seconds * Clock.SECOND);
    }
}
