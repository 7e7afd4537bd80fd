package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Detects a thread that waits for its own grant, which the server does not. It covers explicit client IDs. */
final class Nesting {
    private final Transport transport;
    private final Map<Identity, Set<Held>> held = new ConcurrentHashMap<>();

    record Identity(Thread thread, String clientId) {
    }

    record Held(Session session, LockOptions options, GrantState state) {
    }

    Nesting(Transport transport) {
        this.transport = transport;
    }

    void remember(Identity identity, Held entry) {
        held.compute(identity, (key, present) -> {
            Set<Held> entries = present == null ? ConcurrentHashMap.newKeySet() : present;
            entries.add(entry);
            return entries;
        });
        entry.session().ended.add(() -> held.computeIfPresent(identity, (key, entries) -> {
            entries.remove(entry);
            return entries.isEmpty() ? null : entries;
        }));
    }

    /** Throws if the request conflicts with the thread's grants. */
    void check(Identity identity, List<String> names, LockOptions options) {
        for (String name : names) {
            if (!options.fitsWith(own(identity, name))) {
                throw deadlock(identity, name, "itself");
            }
        }
    }

    /**
     * Fails a waiter if an earlier waiter conflicts with the thread's grants. Entries ahead of a waiter only disappear,
     * so the checks end once its own entry is in the queue.
     */
    void watch(Identity identity, String name, Session session, long delay) {
        if (own(identity, name).isEmpty()) {
            return;
        }
        Loop.after(delay, () -> {
            if (session.renewer.waits()) {
                Request inspect = session.own(Request.inspect(name));
                transport.send(inspect, session.ended, transport.timeout).whenComplete((response, e) -> {
                    if (e != null || !checkQueue(identity, name, session, response.body().path("waiters"))) {
                        watch(identity, name, session, Math.min(2 * delay, Pacing.MAX_PATIENCE));
                    }
                });
            }
        });
    }

    /** Reports whether the session is among the waiters. */
    private boolean checkQueue(Identity identity, String name, Session session, JsonNode waiters) {
        List<LockOptions> own = own(identity, name);
        boolean blocked = false;
        for (JsonNode waiter : waiters) {
            if (session.id.equals(waiter.path("session_id").asText())) {
                if (blocked) {
                    session.renewer.failWaiter(() -> deadlock(identity, name, "a waiter that waits for this thread"));
                }
                return true;
            }
            blocked |= !LockOptions.modeOf(waiter).fitsWith(own);
        }
        return false;
    }

    private List<LockOptions> own(Identity identity, String name) {
        return held.getOrDefault(identity, Set.of()).stream()
                .filter(outer -> outer.session().has(name) && outer.state().isLeased()).map(Held::options).toList();
    }

    private static DeadlockException deadlock(Identity identity, String name, String obstacle) {
        return new DeadlockException("this thread already holds lock \"" + name + "\" as client \""
                + identity.clientId() + "\" and would wait for " + obstacle + "; release it first", null);
    }
}
