package io.latchkey;

import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;

/**
 * Lifts the minimum holds of grants that the application never received. No work ran under them, so they would make a
 * job skip its run. It is used on the loop.
 *
 * <p>A cleanup has no deadline while the client is open, because a minimum hold outlasts an outage.
 */
final class Cleanups {
    static final int MAX_PENDING = 10_000;

    private final Transport transport;
    private final Signal clientClosing;
    private final Map<String, Set<CompletableFuture<Void>>> pendingByName = new HashMap<>();
    private int pending;

    Cleanups(Transport transport, Signal clientClosing) {
        this.transport = transport;
        this.clientClosing = clientClosing;
    }

    /** Throws if an acquire with a minimum hold could leave one cleanup too many. */
    void checkRoom() {
        if (pending >= MAX_PENDING) {
            throw new UnavailableException("the minimum holds of " + pending + " failed acquires are not lifted yet;"
                    + " try again when the cluster is available", null);
        }
    }

    /** Waits for the earlier cleanups of some names. An acquire would take their minimum holds for a rival's. */
    CompletableFuture<Void> await(List<String> names, Signal abort, long limit) {
        CompletableFuture<Void> lifted = CompletableFuture.allOf(names.stream()
                .flatMap(name -> pendingByName.getOrDefault(name, Set.of()).stream())
                .toArray(CompletableFuture<?>[]::new));
        if (!lifted.isDone()) {
            Future<?> timer = Loop.after(limit, () -> lifted.completeExceptionally(new UnavailableException(
                    "the minimum hold of an earlier, failed acquire of " + names + " is not lifted yet; try again",
                    null)));
            lifted.whenComplete((unused, e) -> timer.cancel(false));
            abort.add(() -> Loop.execute(() -> lifted.completeExceptionally(abort.exception())));
        }
        return lifted;
    }

    /** Revokes a session and lifts its minimum holds. The future completes after a success or a logged failure. */
    CompletableFuture<Void> run(Session session) {
        Cleanup cleanup = new Cleanup(session);
        Runnable limit = () -> Loop.after(transport.timeout, () -> cleanup.abort.fire(LatchkeyException::closed));
        clientClosing.add(limit);
        pending++;
        session.names.forEach(name -> pendingByName.computeIfAbsent(name, key -> new HashSet<>()).add(cleanup.done));
        cleanup.attempt(Pacing.FIRST_PAUSE);
        return cleanup.done.thenRun(() -> {
            clientClosing.remove(limit);
            pending--;
            session.names.forEach(name -> pendingByName.computeIfPresent(name, (key, others) -> {
                others.remove(cleanup.done);
                return others.isEmpty() ? null : others;
            }));
        });
    }

    private final class Cleanup {
        final CompletableFuture<Void> done = new CompletableFuture<>();
        final Signal abort = new Signal();
        private final Session session;

        Cleanup(Session session) {
            this.session = session;
            abort.add(() -> giveUp(abort.exception()));
        }

        /** The deletes follow the revocation, after which no delayed acquire can start a minimum hold. */
        void attempt(long pause) {
            send(Request.closeSession(session.id)).thenCompose(unused -> lift()).whenComplete((unused, e) -> {
                if (e == null) {
                    done.complete(null);
                } else if (Loop.cause(e) instanceof LatchkeyException cause && transport.isTransient(cause)) {
                    retry(pause, cause);
                } else {
                    giveUp(Loop.cause(e));
                }
            });
        }

        private CompletableFuture<Void> lift() {
            return CompletableFuture.allOf(session.names.stream().map(session::keyUnder).map(Request::liftMinimum)
                    .map(this::send).toArray(CompletableFuture<?>[]::new));
        }

        private CompletableFuture<Void> send(Request request) {
            return transport.send(session.own(request), abort, transport.timeout).thenAccept(Response::require);
        }

        private void retry(long pause, LatchkeyException cause) {
            if (pause == Pacing.FIRST_PAUSE) {
                warn(" yet, and keeps trying", cause);
            }
            Loop.after(Pacing.earlier(pause), () -> attempt(Math.min(2 * pause, Pacing.MAX_PAUSE)));
        }

        private void giveUp(Throwable cause) {
            if (!done.isDone()) {
                warn(", and gives up", cause);
                done.complete(null);
            }
        }

        private void warn(String outlook, Throwable cause) {
            Threads.log(Level.WARNING, "the client cannot release " + session.subject + outlook + "; it may stay busy"
                    + " until holdAtLeast has elapsed or it is force-released, although no work ran under it: " + cause,
                    null);
        }
    }
}
