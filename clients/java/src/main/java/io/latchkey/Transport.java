package io.latchkey;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.BiConsumer;

/**
 * Sends requests to the endpoints of one cluster, by the policy in docs/design/clients.md. Times are in nanoseconds.
 *
 * <p>A target is one address of one endpoint. Targets are numbered with the first address of each endpoint first,
 * because the addresses of one name may belong to the same node.
 *
 * <p>The policy reaches the clock, the loop and the network only through this class, so that tests can simulate them.
 */
class Transport {
    /** The time until a blocking request is repeated. Proxies may time out after 15 s. */
    static final long REFRESH = 10 * Clock.SECOND;

    /** How long a call is retried. */
    final long timeout;
    final long refresh;
    /** Fires when the transport is closed. */
    final Signal closed = new Signal();
    private final Events<LatchkeyListener> events;

    // The loop owns the fields below.
    final Pacing pacing = new Pacing();
    final Failover failover = new Failover(this);
    final Window calls = new Window(this);
    final Window renewals = new Window(this);
    final Renewals batches = new Renewals(this);
    final Crowds crowds = new Crowds();
    final Clusters clusters;
    /** The one abandoned renewal that may still finish. */
    Future<?> draining = CompletableFuture.completedFuture(null);
    private final List<Endpoint> endpoints;
    private String lastFailure;
    private long failedAt = Long.MIN_VALUE;

    /** The listener may be null. */
    Transport(List<Endpoint> endpoints, LatchkeyListener listener, long timeout, long refresh) {
        this.endpoints = endpoints;
        this.timeout = timeout;
        this.refresh = refresh;
        events = new Events<>(listener);
        clusters = new Clusters(this, List.copyOf(endpoints));
        endpoints.forEach(endpoint ->
                endpoint.http.onCluster = (address, cluster) -> clusters.record(endpoint, address, cluster));
        Json.load();
        Threads.retain();
        closed.add(() -> {
            Loop.execute(() -> {
                clusters.close();
                endpoints.forEach(Endpoint::close);
            });
            Threads.release();
        });
    }

    long now() {
        return Clock.now();
    }

    void execute(Runnable task) {
        Loop.execute(task);
    }

    Future<?> schedule(long delay, Runnable task) {
        return Loop.after(delay, task);
    }

    /** Like {@link #send}, for a thread of the application. */
    Response call(Request request, Signal abort) throws InterruptedException {
        return new Call<>(abort, signal -> send(request, signal, timeout)).await();
    }

    /** Returns the first definite response of any target, or fails with UnavailableException after the limit. */
    CompletableFuture<Response> send(Request request, Signal abort, long limit) {
        return new Retry(this, request, abort, limit, null).run();
    }

    /** Like send, but the lease paces it, and other requests cannot starve it. */
    CompletableFuture<Response> renew(Request request, Signal abort, Retry.Lease lease) {
        return new Retry(this, request, abort, Math.max(lease.ttl(), timeout), lease).run();
    }

    CompletableFuture<Response> attempt(int target, Request request, boolean pooled, Signal abort) {
        // A failover during a DNS outage needs the addresses of the other endpoints.
        endpoints.forEach(endpoint -> endpoint.http.addresses.refresh());
        return endpoint(target).send(new Http.Route(target / endpoints.size(), pooled, abort), request);
    }

    /** Opens an etcd watch. The result is true at its first event, or false if it ends without one. */
    CompletableFuture<Boolean> watch(Request request, Signal abort) {
        int preferred = failover.preferred();
        return endpoint(preferred).watch(new Http.Route(preferred / endpoints.size(), false, abort), request);
    }

    boolean congested() {
        return endpoint(failover.preferred()).http.congested();
    }

    int after(int target) {
        for (int next = target + 1; next <= target + endpoints.size(); next++) {
            if (next / endpoints.size() < endpoint(next).http.addresses.count()) {
                return next;
            }
        }
        return 0;
    }

    /** Leaves a path that an attempt has shown to be bad. Its idle connections may have died as well. */
    void moved(int old, Attempts.Attempt evidence) {
        endpoint(old).http.closeIdle(evidence.started);
        if (evidence.target != old) {
            events.send(listener -> listener.failedOver(endpoint(evidence.target).toString()));
        }
    }

    void failed(int target, Throwable e) {
        lastFailure = endpoint(target) + ": " + (e.getMessage() == null ? e.toString() : e.getMessage());
        failedAt = now();
    }

    void failed(Throwable e) {
        lastFailure = e.toString();
        failedAt = now();
    }

    /** Sends the listener an event for each name. */
    void report(List<String> names, BiConsumer<LatchkeyListener, String> event) {
        names.forEach(name -> events.send(listener -> event.accept(listener, name)));
    }

    /** Closes the idle connections, and waits briefly for the listener. Later requests still work. */
    void settle() {
        Loop.execute(() -> endpoints.forEach(endpoint -> endpoint.http.closeIdle(now())));
        events.flush();
    }

    /** The failure is null if the lock stayed busy. */
    void reportNotAcquired(List<String> names, long requested, Throwable failure) {
        Duration waited = Duration.ofNanos(Clock.now() - requested);
        report(names, (listener, name) -> listener.acquireFailed(name, waited, Optional.ofNullable(failure)));
    }

    /** Reports whether a helper should retry. A secret can follow a password change late. */
    boolean isTransient(LatchkeyException e) {
        return e instanceof UnavailableException || e instanceof LockLostException
                || e.getMessage().startsWith(Response.WRONG_PASSWORD) && endpoint(0).hasLoggedIn();
    }

    String lastFailure() {
        return lastFailure;
    }

    /** Describes a request that has timed out. A failure from before its start would mislead. */
    UnavailableException unavailable(long started, long limit, String code) {
        return new UnavailableException("no endpoint completed the request within " + limit / Clock.MILLISECOND
                + " ms; last failure: " + (failedAt >= started ? lastFailure : "no response"), code);
    }

    void close() {
        closed.fire(LatchkeyException::closed);
    }

    private Endpoint endpoint(int target) {
        return endpoints.get(target % endpoints.size());
    }
}
