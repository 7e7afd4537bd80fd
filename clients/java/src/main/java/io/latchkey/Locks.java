package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.SortedMap;
import java.util.StringJoiner;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/** Acquires and inspects locks. */
final class Locks {
    /** The server's limit for block_time_ms. */
    private static final long MAX_BLOCK = TimeUnit.DAYS.toNanos(365);

    private final Transport transport;
    private final Sessions sessions;
    private final String idPrefix;
    private final AtomicLong requests = new AtomicLong();
    /** The grants with an explicit client ID. The server does not detect a client that waits for itself. */
    private final Map<Identity, Set<Held>> held = new ConcurrentHashMap<>();

    private record Identity(Thread thread, String clientId) {
    }

    private record Held(List<String> names, LockOptions options, Grant grant) {
    }

    Locks(Transport transport, Sessions sessions) {
        this.transport = transport;
        this.sessions = sessions;
        // InetAddress.getLocalHost can block on DNS.
        String host = Objects.requireNonNullElse(System.getenv("HOSTNAME"), "java");
        idPrefix = host.substring(0, Math.min(host.length(), 64)) + ":" + ProcessHandle.current().pid() + ":"
                + Long.toHexString(UUID.randomUUID().getLeastSignificantBits()) + ":";
    }

    /** Validates names, and returns them without duplicates, in the order in which the server takes them. */
    static List<String> checkNames(Collection<String> names) {
        List<String> sorted = names.stream().map(name -> Json.checkName(name, "name")).distinct()
                .sorted(Comparator.comparing(name -> name.getBytes(StandardCharsets.UTF_8), Arrays::compareUnsigned))
                .toList();
        if (sorted.isEmpty()) {
            throw new IllegalArgumentException("at least one lock name is required");
        }
        return sorted;
    }

    String clientIdOf(Thread thread) {
        return idPrefix + "thread-" + thread.getId();
    }

    /**
     * Acquires all locks or none, and waits for at most {@code wait} nanoseconds.
     *
     * @param caller the application's thread
     * @param owned whether only that thread can release the locks
     */
    Optional<Grant> acquire(List<String> names, LockOptions options, long wait, Thread caller, boolean owned)
            throws InterruptedException {
        long deadline = Clock.now() + wait;
        Identity identity = new Identity(caller, options.clientId);
        if (wait > 0) {
            checkNesting(identity, names, options);
        }
        String subject = names.size() == 1 ? "lock \"" + names.get(0) + "\"" : "lock set " + names;
        Session session = sessions.open(names.get(0), subject, options.ttl);
        try {
            session.ownedBy(owned ? caller : null);
            Optional<Grant> grant = enqueue(session, names, options, deadline);
            if (grant.isEmpty()) {
                session.closeAndWait(Session.CLEANUP_WAIT); // another attempt may have been granted the lock
            } else if (options.clientId != null) {
                remember(identity, new Held(names, options, grant.get()), session);
            }
            return grant;
        } catch (InterruptedException | RuntimeException | Error e) {
            session.closeAndWait(Session.CLEANUP_WAIT);
            throw e;
        }
    }

    List<Holder> holders(String name) throws InterruptedException {
        // Validation lists the holders for any token. Unlike inspection it omits the waiters, and has no name in its
        // path that a proxy could normalize.
        List<Holder> holders = new ArrayList<>();
        for (JsonNode holder : transport.call(Request.validate(name, 1), sessions.closing).require().path("holders")) {
            holders.add(new Holder(holder.path("client_id").asText(), holder.path("fencing_token").asLong(),
                    holder.path("metadata").asText()));
        }
        return List.copyOf(holders);
    }

    private Optional<Grant> enqueue(Session session, List<String> names, LockOptions options, long deadline)
            throws InterruptedException {
        String requestId = Long.toString(requests.incrementAndGet());
        String clientId = options.clientId == null ? idPrefix + requestId : options.clientId;
        ObjectNode body = options.toJson().put("client_id", clientId).put("request_id", requestId)
                .put("session_id", session.id);
        if (names.size() == 1) {
            body.put("lock_key", names.get(0));
        } else {
            names.forEach(body.putArray("keys")::add);
        }
        Response response = send(session, body, deadline);
        if (response.body().has("deadlock")) {
            throw deadlock(response);
        }
        if (response.status() == 409 && response.body().has("acquired")) {
            return Optional.empty();
        }
        if (response.gone()) {
            session.ended.check(); // closing the client also removes the entry
            throw session.lost(response.message());
        }
        JsonNode granted = response.require();
        SortedMap<String, Long> tokens = new TreeMap<>();
        for (JsonNode grant : names.size() == 1 ? List.of(granted) : granted.path("grants")) {
            tokens.put(grant.path("lock_key").asText(), grant.path("fencing_token").asLong());
        }
        String first = tokens.firstKey();
        session.renewWith(Request.renewLock(session.id, first, clientId, tokens.get(first)));
        tokens.forEach((name, token) -> {
            if (!name.equals(first)) {
                session.probe(Request.validate(name, token), result -> result.path("valid").booleanValue());
            }
        });
        return Optional.of(Grant.of(session, tokens));
    }

    private Response send(Session session, ObjectNode body, long deadline) throws InterruptedException {
        Response response = deadline <= Clock.now() ? null : transport.block(
                () -> Request.acquire(body, Math.min(deadline - Clock.now(), MAX_BLOCK)), session.ended, deadline);
        // If the wait has ended without a response, a try-lock of the same request learns the outcome.
        return response != null ? response : transport.call(Request.acquire(body, 0), session.ended);
    }

    private static DeadlockException deadlock(Response response) {
        StringJoiner cycle = new StringJoiner(", ", response.message() + ": ", "");
        for (JsonNode entry : response.body().path("deadlock")) {
            cycle.add(entry.path("client_id") + " waits for " + entry.path("lock_key"));
        }
        return new DeadlockException(cycle.toString());
    }

    private void checkNesting(Identity identity, List<String> names, LockOptions options) {
        Set<Held> grants = held.getOrDefault(identity, Set.of());
        for (String name : names) {
            List<LockOptions> own = grants.stream().filter(outer -> outer.names().contains(name))
                    .filter(outer -> outer.grant().isHeld()).map(Held::options).toList();
            if (!options.fitsWith(own)) {
                throw new DeadlockException("this thread already holds lock \"" + name + "\" as client \""
                        + identity.clientId() + "\" and would wait for itself; release it first");
            }
        }
    }

    private void remember(Identity identity, Held entry, Session session) {
        held.compute(identity, (key, present) -> {
            Set<Held> entries = present == null ? ConcurrentHashMap.newKeySet() : present;
            entries.add(entry);
            return entries;
        });
        session.ended.add(() -> held.computeIfPresent(identity, (key, entries) -> {
            entries.remove(entry);
            return entries.isEmpty() ? null : entries;
        }));
    }
}
