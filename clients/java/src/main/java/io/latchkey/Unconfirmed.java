package io.latchkey;

import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;

/**
 * The calls on reused sessions that have had no response yet. It is used on the loop.
 *
 * <p>The request that opens a session also finds an outage, a frozen node, wrong credentials and a restored cluster. A
 * blocking acquire finds none of them, because it retries without a limit and its silence is normal.
 */
final class Unconfirmed {
    private final Transport transport;
    private final Set<Session> sessions = new HashSet<>();

    Unconfirmed(Transport transport) {
        this.transport = transport;
    }

    /** Reports whether a further call has to queue in the {@link Window}, which blocking acquires bypass. */
    boolean isFull() {
        return sessions.size() >= Window.WIDE;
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
        Request read = session.own(Request.validate(session.names.get(0), 1));
        CompletableFuture<Response> sent = transport.send(read, session.ended, transport.timeout);
        sent.thenAccept(Response::require).whenComplete((unused, e) -> {
            if (sessions.remove(session) && Loop.cause(e) instanceof LatchkeyException cause) {
                session.renewer.failWaiter(() -> cause);
            }
        });
    }
}
