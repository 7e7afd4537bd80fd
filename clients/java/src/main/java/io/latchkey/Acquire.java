package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.latchkey.LockLostException.Reason;
import java.lang.System.Logger.Level;
import java.util.List;
import java.util.Optional;
import java.util.SortedMap;
import java.util.StringJoiner;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.LongFunction;

/** One acquire of an order on a session, with all its attempts. It is used on the loop. */
final class Acquire {
    /** The server's limit for block_time_ms. */
    private static final long MAX_BLOCK = TimeUnit.DAYS.toNanos(365);
    /** The server's limit for hold_at_least_ms. */
    private static final long MAX_MINIMUM = TimeUnit.DAYS.toNanos(365);
    /** How much sooner than the client a server with a fast clock can end a wait. */
    private static final long DRIFT = 10 * Clock.MILLISECOND;

    private final Transport transport;
    private final Session session;
    private final Order order;
    private final long deadline;
    /** Null for a candidate. */
    private final String clientId;
    private final String requestId;
    private final boolean skipsRenewal;

    /** The deadline replaces the order's. The client ID applies unless the order has its own. */
    Acquire(Session session, Order order, long deadline, String defaultClientId, String requestId) {
        transport = session.transport;
        this.session = session;
        this.order = order;
        this.deadline = deadline;
        this.requestId = requestId;
        String own = order.options().clientId;
        clientId = own == null && order.candidate() == null ? defaultClientId : own;
        skipsRenewal = session.lease.span() != null && Clock.now() - session.renewer.renewed() < session.ttl / 100;
    }

    /** Returns the first definite response. */
    CompletableFuture<Response> send() {
        session.release.refused = false;
        return send(body());
    }

    /** Returns the response's grant, or empty if the lock has stayed busy. */
    CompletableFuture<Optional<Grant>> interpret(Response response) {
        session.release.doubtful |= response.retried();
        if (response.status() == 409) {
            session.release.mayHaveMinimum = false;
        }
        if (response.body().has("deadlock")) {
            throw deadlock(response);
        }
        session.ended.check(); // closing the client also removes the entry
        if (response.gone() && !Response.SESSION_BUSY.equals(response.code())) {
            return entryGone(response);
        }
        if (response.notAcquired()) {
            session.release.refused = true;
            return CompletableFuture.completedFuture(Optional.empty());
        }
        JsonNode granted = response.require();
        if (!skipsRenewal && granted.path("lease_time_ms").asLong() > 0) {
            session.renewer.renewedByAcquire(response.sent());
        }
        return hold(granted).thenApply(Optional::of);
    }

    private ObjectNode body() {
        ObjectNode body = order.candidate() == null ? order.options().toJson().put("client_id", clientId)
                : Json.object().put(Request.CANDIDATE, order.candidate());
        body.put("request_id", requestId).put("session_id", session.id);
        if (order.names().size() == 1) {
            body.put("lock_key", order.names().get(0));
        } else {
            order.names().forEach(body.putArray("keys")::add);
        }
        if (session.lease.span() != null) {
            body.put("sole_lock", true);
        }
        return skipsRenewal ? body.put("skip_renewal", true) : body;
    }

    private CompletableFuture<Response> send(ObjectNode body) {
        session.release.mayHaveMinimum = body.has(Request.MINIMUM);
        return (deadline <= Clock.now() ? tryOnce(body, session.reused) : await(body))
                .thenCompose(response -> body.has(Request.MINIMUM) && response.rejects(Request.MINIMUM)
                        ? send(body.deepCopy().without(Request.MINIMUM))
                        : CompletableFuture.completedFuture(response));
    }

    private CompletableFuture<Response> await(ObjectNode body) {
        LongFunction<Request> blocking = most ->
                session.own(Request.acquire(body, Math.min(Math.min(deadline - Clock.now(), most), MAX_BLOCK)));
        // If the wait has ended without a response, a try-lock of the same request learns the outcome.
        return new Wait(transport, order.names(), blocking, session.ended, deadline, order.candidate() != null).run()
                .thenCompose(response -> response != null ? CompletableFuture.completedFuture(response)
                        : tryOnce(body, false).thenApply(Response::asRetried));
    }

    private CompletableFuture<Response> tryOnce(ObjectNode body, boolean initial) {
        Request request = session.own(Request.acquire(body, 0));
        return transport.send(initial ? request.asInitial() : request, session.ended, transport.timeout);
    }

    /**
     * Tells a timeout from a loss. The first attempt that times out removes the queue entry. The other attempts then
     * report that the entry is gone, and such a response can arrive first.
     */
    private CompletableFuture<Optional<Grant>> entryGone(Response response) {
        boolean timedOut = Clock.now() >= deadline - DRIFT;
        session.release.doubtful = true;
        return session.renewer.explain(response.code(), response.message(), transport.timeout).thenApply(cause -> {
            session.ended.check();
            if (timedOut && cause.reason() == Reason.TAKEN) {
                return Optional.empty();
            }
            throw cause;
        });
    }

    private CompletableFuture<Grant> hold(JsonNode granted) {
        SortedMap<String, Long> tokens = new TreeMap<>();
        LockOptions.Bounds bounds = order.options().bounds;
        boolean serverKeeps = true;
        for (JsonNode grant : order.names().size() == 1 ? List.of(granted) : granted.path("grants")) {
            tokens.put(grant.path("lock_key").asText(), grant.path("fencing_token").asLong());
            serverKeeps &= grant.path(Request.MINIMUM).asLong() >= bounds.leastMillis();
        }
        if (!serverKeeps && bounds.least() > MAX_MINIMUM) {
            Threads.log(Level.WARNING, "holdAtLeast of " + session.subject + " exceeds the server's limit of 365 days,"
                    + " so this process keeps the lock itself, and closing it waits for that long", null);
        }
        String first = tokens.firstKey();
        session.renewer.renewWith(Request.renewLock(session.id, first, clientId, tokens.get(first)), first);
        tokens.forEach((name, token) -> {
            if (!name.equals(first)) {
                session.renewer.monitor(name, Request.validate(name, token),
                        result -> result.path("valid").booleanValue());
            }
        });
        // A doubtful session has to be closed, and a release before that would add work while the cluster is slow.
        if (session.lease.span() != null && !session.release.doubtful) {
            session.release.request =
                    session.own(Request.release(session.id, first, clientId, tokens.get(first), requestId));
        }
        return Grant.of(session, tokens, serverKeeps ? new LockOptions.Bounds(0, bounds.most()) : bounds,
                order.started());
    }

    private static DeadlockException deadlock(Response response) {
        StringJoiner cycle = new StringJoiner(", ", response.message() + ": ", "");
        for (JsonNode entry : response.body().path("deadlock")) {
            cycle.add(entry.path("client_id") + " waits for " + entry.path("lock_key"));
        }
        return new DeadlockException(cycle.toString(), response.code());
    }
}
