package io.latchkey;

import io.latchkey.Attempts.Attempt;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;

/** Sends requests to the endpoints of one cluster, with hedging and failover. Times are in nanoseconds. */
final class Transport {
    static final long MAX_RETRY_PAUSE = 250 * Clock.MILLISECOND;
    /** The time until a blocking request is repeated. Proxies may time out after 15 s. */
    static final long REFRESH = 10 * Clock.SECOND;

    /** The time without a response until a request is repeated at the next endpoint: at first, and at most. */
    private static final long HEDGE_DELAY = 250 * Clock.MILLISECOND;
    private static final long MAX_HEDGE_DELAY = 2 * Clock.SECOND;

    /** How long a call is retried. */
    final long timeout;
    /** Fires when the transport is closed. */
    final Signal closed = new Signal();

    private final long refresh;
    private final Http http;
    private final List<Endpoint> endpoints;
    private final Lane calls = new Lane(new Slots(), new Slots());
    private final Lane renewals = new Lane(new Slots(), new Slots());
    private final Set<Attempts> waiters = ConcurrentHashMap.newKeySet();
    /** The endpoint that gets first attempts. */
    private volatile int preferred;
    /** When a request last succeeded only by being repeated. Connections from before then may be dead. */
    private volatile long lastFailover;
    private volatile String lastFailure = "no response";

    /**
     * Limits the rate of attempts. Otherwise a burst would delay its own responses, and an outage would cost
     * thousands of threads and connections. An attempt keeps its slot until the next one is due. Repeats have their
     * own slots, so that they do not delay first attempts. A renewal that gets no slot still has its {@link Turns}.
     */
    private record Lane(Slots first, Slots repeats) {
    }

    Transport(List<String> urls, SSLContext tls, Request login, long timeout, long refresh) {
        this.timeout = timeout;
        this.refresh = refresh;
        http = new Http(tls, timeout);
        endpoints = urls.stream().map(url -> new Endpoint(url, http, login, timeout)).toList();
    }

    /** Returns the first definite response of any endpoint, or throws UnavailableException after the timeout. */
    Response call(Request request, Signal abort) throws InterruptedException {
        return call(request, abort, timeout);
    }

    Response call(Request request, Signal abort, long limit) throws InterruptedException {
        return hedge(request, abort, calls, Turns.none(), limit, MAX_HEDGE_DELAY);
    }

    /** Like call, but other requests cannot starve it, and it is repeated often enough to use a gap in an outage. */
    Response renew(Request request, Signal abort, long ttl) throws InterruptedException {
        return hedge(request, abort, renewals, new Turns(Clock.now(), ttl), Math.max(ttl, timeout),
                Math.min(ttl / 20, MAX_HEDGE_DELAY));
    }

    private Response hedge(Request request, Signal abort, Lane lane, Turns turns, long limit, long maxDelay)
            throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        long deadline = Clock.now() + limit;
        long delay = Math.min(HEDGE_DELAY, maxDelay);
        Attempts attempts = new Attempts(this, abort);
        Slots slots = lane.first();
        try (attempts) {
            Attempt newest = null; // the last attempt with a slot
            Attempt extra = null; // the last attempt without one
            long abortAt = deadline; // for the extra attempt
            boolean due = true; // whether the next attempt waits only for a slot
            long next = deadline;
            while (true) {
                if (due && slots.take(attempts)) {
                    newest = startAfter(newest, attempts, request);
                    next = newest.started + delay;
                    due = false;
                } else if (due && turns.take(Clock.now())) {
                    attempts.abort(extra);
                    extra = startAfter(extra == null ? newest : extra, attempts, request);
                    abortAt = Math.min(extra.started + turns.patience(), deadline);
                }
                Attempt done = attempts.await(Math.min(due ? turns.next() : next, abortAt));
                if (done != null && done.response != null) {
                    if (!done.pooled) {
                        failOver(done.endpoint);
                    }
                    return done.response;
                }
                long now = Clock.now();
                if (now >= deadline) {
                    throw unavailable(limit);
                }
                if (now >= abortAt && done == null) {
                    attempts.abort(extra);
                    abortAt = deadline;
                }
                if (done != null && done.refusal != null && lane != renewals) {
                    slots.release(attempts); // one tenant's quota must not delay other requests
                    next = now + attempts.backoff(done.refusal);
                    due = false;
                } else if (!due && done == newest) {
                    next = Math.min(next, now + attempts.backoff(Math.min(MAX_RETRY_PAUSE, maxDelay)));
                } else if (!due && now >= next) {
                    if (now - newest.started >= delay) {
                        delay = Math.min(delay * 3 / 2, maxDelay);
                    }
                    slots.release(attempts);
                    slots = lane.repeats();
                    due = true;
                }
            }
        } finally {
            slots.release(attempts);
        }
    }

    /**
     * Sends an acquire that blocks at the server until a deadline. Returns the first definite response, or null if
     * there is none shortly after the deadline.
     *
     * <p>Silence is normal here, so it cannot reveal a frozen node or a dead connection. The attempt is therefore
     * replaced regularly, and sooner if it is on a pooled connection or other calls have failed over.
     */
    Response block(Supplier<Request> request, Signal abort, long deadline) throws InterruptedException {
        long end = deadline + HEDGE_DELAY;
        long shortest = refresh / 10;
        // The overlap ensures that some attempt hears of a force-release or a deadlock.
        long overlap = refresh / 20;
        Attempts attempts = new Attempts(this, abort);
        waiters.add(attempts);
        try (attempts) {
            Attempt newest = attempts.start(preferred, request.get(), true);
            long hurry = shortest; // grows, so that waiters add little load to a slow cluster
            long retryAt = -1; // set if the newest attempt has failed
            while (true) {
                boolean suspect = newest.pooled || newest.endpoint != preferred || lastFailover > newest.started;
                long next = retryAt >= 0 ? retryAt : newest.started + (suspect ? hurry : refresh);
                long trimAt = retryAt < 0 && attempts.hasSurplus() ? newest.started + overlap : next;
                Attempt done = attempts.await(Math.min(Math.min(next, trimAt), end));
                long now = Clock.now();
                if (done != null && done.response != null) {
                    if (!done.request.keepsPosition() || !done.response.rejects(Request.KEEP_POSITION)) {
                        return done.response;
                    }
                    if (done == newest) { // the next attempt has the field again, as nodes may differ or be upgraded
                        newest = attempts.start(done.endpoint, request.get().withoutKeepPosition(), done.pooled);
                    }
                } else if (now >= end) {
                    return null;
                } else if (done == newest && done.refusal != null) {
                    retryAt = now + attempts.backoff(done.refusal);
                } else if (done == newest) {
                    retryAt = now + attempts.backoff(attempts.isEmpty() ? MAX_RETRY_PAUSE : shortest);
                } else if (done == null && now >= next) {
                    if (retryAt < 0 && !newest.pooled) {
                        hurry = suspect ? Math.min(hurry * 2, refresh) : shortest;
                    }
                    newest = attempts.start(retryAt < 0 ? preferred : after(newest.endpoint), request.get(), false);
                    retryAt = -1;
                } else if (done == null && now >= trimAt) {
                    attempts.abortSurplus();
                }
            }
        } finally {
            waiters.remove(attempts);
        }
    }

    Endpoint endpoint(int index) {
        return endpoints.get(index);
    }

    Endpoint preferred() {
        return endpoints.get(preferred);
    }

    void failed(int endpoint, Exception e) {
        lastFailure = endpoints.get(endpoint) + ": " + (e.getMessage() == null ? e.toString() : e.getMessage());
    }

    void failed(Throwable e) {
        lastFailure = e.toString();
    }

    String lastFailure() {
        return lastFailure;
    }

    UnavailableException unavailable(long limit) {
        return new UnavailableException("no endpoint completed the request within " + limit / Clock.MILLISECOND
                + " ms; last failure: " + lastFailure);
    }

    void close() {
        closed.fire(LatchkeyException::closed);
        http.close();
    }

    /** Starts a first attempt if there is no previous one, or else a repeat at the next endpoint. */
    private Attempt startAfter(Attempt previous, Attempts attempts, Request request) {
        return attempts.start(previous == null ? preferred : after(previous.endpoint), request, previous == null);
    }

    private int after(int endpoint) {
        return (endpoint + 1) % endpoints.size();
    }

    private void failOver(int endpoint) {
        preferred = endpoint;
        lastFailover = Clock.now();
        waiters.forEach(Attempts::wake);
    }
}
