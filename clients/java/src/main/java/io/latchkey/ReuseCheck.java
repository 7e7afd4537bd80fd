package io.latchkey;

import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;

/**
 * Checks the calls on reused sessions that have had no response yet. It is used on the loop.
 *
 * <p>The request that opens a session also finds an outage, a frozen node, wrong credentials and a restored cluster. A
 * blocking acquire finds none of them, because it retries without a limit and its silence is normal. So a call first
 * tries its lock without blocking. Only if that lock was busy recently, it blocks at once, and a read confirms it.
 */
final class ReuseCheck {
    private static final int MAX_CONTENDED = 1024;
    /** How long a lock counts as contended after a call has found it busy. */
    private static final long MEMORY = 60 * Clock.SECOND;

    private final Transport transport;
    private final Set<Session> sessions = new HashSet<>();
    /** The time at which each lock was found busy, oldest first. */
    private final Map<String, Long> contended = new LinkedHashMap<>();

    ReuseCheck(Transport transport) {
        this.transport = transport;
    }

    /** Reports whether a call should skip the try-lock. A burst needs it, to queue in the {@link Window}. */
    boolean blocksAtOnce(String name) {
        Long since = contended.get(name);
        return since != null && Clock.now() - since < MEMORY && sessions.size() < Window.WIDE;
    }

    void foundBusy(String name) {
        contended.remove(name);
        contended.put(name, Clock.now());
        if (contended.size() > MAX_CONTENDED) {
            contended.remove(contended.keySet().iterator().next());
        }
    }

    /** Tracks a call until its acquire ends. If a blocking acquire stays silent, a read confirms the call. */
    CompletableFuture<Response> track(Session session, boolean blocks, CompletableFuture<Response> acquire) {
        sessions.add(session);
        Future<?> timer = blocks ? Loop.after(transport.pacing.patience(Clock.now()) / 3, () -> confirm(session))
                : CompletableFuture.completedFuture(null);
        return acquire.whenComplete((response, failure) -> {
            timer.cancel(false);
            sessions.remove(session);
        });
    }

    /** Makes the calls start again with new sessions. */
    void restart() {
        for (Session session : List.copyOf(sessions)) {
            session.renewer.failWaiter(session.renewer.expired());
        }
    }

    private void confirm(Session session) {
        if (!sessions.contains(session)) {
            return;
        }
        // Any token will do, except 1, which would list all holders.
        Request read = session.own(Request.validate(session.names.get(0), 2));
        CompletableFuture<Response> sent = transport.send(read, session.ended, transport.timeout);
        sent.thenAccept(Response::require).whenComplete((unused, e) -> {
            if (sessions.remove(session) && Loop.cause(e) instanceof LatchkeyException cause) {
                session.renewer.failWaiter(() -> cause);
            }
        });
    }
}
