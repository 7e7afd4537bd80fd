package io.latchkey;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiConsumer;
import java.util.function.Consumer;

/**
 * Sends requests to the endpoints of one cluster, with hedging and failover. Times are in nanoseconds.
 *
 * <p>A target is one address of one endpoint. Targets are numbered with the first address of each endpoint first,
 * because the addresses of one name may belong to the same node.
 */
final class Transport {
    static final long MAX_RETRY_PAUSE = 250 * Clock.MILLISECOND;
    /** The time until a blocking request is repeated. Proxies may time out after 15 s. */
    static final long REFRESH = 10 * Clock.SECOND;

    /** How long a call is retried. */
    final long timeout;
    final long refresh;
    /** Fires when the transport is closed. */
    final Signal closed = new Signal();
    private final Events<LatchkeyListener> events;
    private volatile String lastFailure = "no response";

    // The loop owns the fields below.
    final Lane renewals = new Lane(new Slots(), new Slots());
    final Set<Attempts> waiters = new HashSet<>();
    private final Lane calls = new Lane(new Slots(), new Slots());
    private final List<Endpoint> endpoints;
    /** The target that gets first attempts. */
    private int preferred;
    /** When a request last succeeded only by being repeated. Connections from before then may be dead. */
    private long lastFailover;

    /**
     * Limits the rate of attempts. Otherwise a burst would delay its own responses, and an outage would cost
     * thousands of connections. An attempt keeps its slot until the next one is due. Repeats have their
     * own slots, so that they do not delay first attempts. A renewal that gets no slot still has its {@link Turns}.
     */
    record Lane(Slots first, Slots repeats) {
    }

    /** The listener may be null. */
    Transport(List<Endpoint> endpoints, LatchkeyListener listener, long timeout, long refresh) {
        this.endpoints = endpoints;
        this.timeout = timeout;
        this.refresh = refresh;
        events = new Events<>(listener);
        Json.load();
        Threads.retain();
        closed.add(() -> {
            Loop.execute(() -> endpoints.forEach(Endpoint::close));
            events.flush();
            Threads.release();
        });
    }

    /** Like {@link #send}, for a thread of the application. */
    Response call(Request request, Signal abort) throws InterruptedException {
        return new Call<>(abort, signal -> send(request, signal, timeout)).await();
    }

    /** Returns the first definite response of any target, or fails with UnavailableException after the limit. */
    CompletableFuture<Response> send(Request request, Signal abort, long limit) {
        return new Hedge(this, request, abort, calls, limit).run();
    }

    /** Like send, but other requests cannot starve it. */
    CompletableFuture<Response> renew(Request request, Signal abort, long ttl, Consumer<LatchkeyException> failed) {
        return new Hedge(this, request, abort, renewals, Math.max(ttl, timeout)).renewing(ttl, failed).run();
    }

    CompletableFuture<Response> attempt(int target, Request request, boolean pooled, Signal abort) {
        // A failover during a DNS outage needs the addresses of the other endpoints.
        endpoints.forEach(endpoint -> endpoint.addresses().refresh());
        return endpoint(target).send(new Http.Route(target / endpoints.size(), pooled, abort), request);
    }

    /** Opens an etcd watch. The result is true at its first event, or false if it ends without one. */
    CompletableFuture<Boolean> watch(ObjectNode request, Signal abort) {
        return endpoint(preferred).watch(new Http.Route(preferred / endpoints.size(), false, abort), request);
    }

    boolean congested() {
        return endpoint(preferred).congested();
    }

    int preferred() {
        return preferred;
    }

    int after(int target) {
        for (int next = target + 1; next <= target + endpoints.size(); next++) {
            if (next / endpoints.size() < endpoint(next).addresses().count()) {
                return next;
            }
        }
        return 0;
    }

    void failOver(int target) {
        if (target != preferred) {
            events.send(listener -> listener.failedOver(endpoint(target).toString()));
        }
        preferred = target;
        lastFailover = Clock.now();
        waiters.forEach(Attempts::wake);
    }

    boolean failedOverSince(long time) {
        return lastFailover > time;
    }

    void failed(int target, Throwable e) {
        lastFailure = endpoint(target) + ": " + (e.getMessage() == null ? e.toString() : e.getMessage());
    }

    void failed(Throwable e) {
        lastFailure = e.toString();
    }

    /** Sends the listener an event for each name. */
    void report(List<String> names, BiConsumer<LatchkeyListener, String> event) {
        names.forEach(name -> events.send(listener -> event.accept(listener, name)));
    }

    /** The failure is null if the lock stayed busy. */
    void reportNotAcquired(List<String> names, long requested, Throwable failure) {
        Duration waited = Duration.ofNanos(Clock.now() - requested);
        report(names, (listener, name) -> listener.acquireFailed(name, waited, Optional.ofNullable(failure)));
    }

    String lastFailure() {
        return lastFailure;
    }

    UnavailableException unavailable(long limit, String code) {
        return new UnavailableException("no endpoint completed the request within " + limit / Clock.MILLISECOND
                + " ms; last failure: " + lastFailure, code);
    }

    void close() {
        closed.fire(LatchkeyException::closed);
    }

    private Endpoint endpoint(int target) {
        return endpoints.get(target % endpoints.size());
    }
}
