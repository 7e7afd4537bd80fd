package io.latchkey;

import io.latchkey.LockLostException.Reason;
import java.lang.System.Logger.Level;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * Ends a {@link Session} at the server: it releases the lock and keeps the lease for the next call, or it closes the
 * lease. It is used on the loop.
 *
 * <p>It retries while the lease may last, because its entries block other clients. It lifts a minimum hold for as long
 * as the client is open, because that outlasts an outage.
 */
final class Release {
    /** The release of the granted lock. It is null unless the lease is reusable. */
    volatile Request request;
    /** Whether the server may have started a minimum hold, even if no grant has arrived. */
    boolean mayHaveMinimum;
    /** Whether the last acquire has found the lock busy, and left no queue entry. */
    boolean refused;
    /** Whether an attempt may still arrive at the server. */
    boolean doubtful;

    private final Session session;
    private final Sessions sessions;
    private final Transport transport;

    Release(Session session, Sessions sessions) {
        this.session = session;
        this.sessions = sessions;
        transport = session.transport;
    }

    /** Completes at the first definite response, or after a logged failure. After a denial, retries continue. */
    CompletableFuture<Void> run(boolean received) {
        if (mayHaveMinimum && !received) {
            return lift(); // no work ran, so the minimum would make a job skip its run
        }
        CompletableFuture<Void> done;
        if (session.wasLost()) {
            done = close();
        } else if (request != null && received) {
            done = transport.send(request, transport.closed, limit()).thenCompose(this::released);
        } else {
            done = refused ? keepOrClose() : close();
        }
        return done.exceptionally(e -> warn("; it may last until its lease ends", e));
    }

    private CompletableFuture<Void> released(Response response) {
        if (!response.body().path("held").asBoolean(true)) {
            session.releaseOutcome.fire(() -> session.lost(Reason.TAKEN, Session.TAKEN));
        } else if (response.sessionGone() && Clock.now() < session.renewer.expiry()) {
            // Any later, the lease may have expired after the work, because its renewals have stopped.
            session.releaseOutcome.fire(() -> session.renewer.leaseGone(response.code()));
        }
        doubtful |= response.retried() || !response.body().path("held").booleanValue();
        return keepOrClose();
    }

    private CompletableFuture<Void> keepOrClose() {
        if (doubtful || session.lease.span() == null) {
            return close();
        }
        sessions.keep(session.lease.renewedAt(session.renewer.renewed()));
        return CompletableFuture.completedFuture(null);
    }

    private CompletableFuture<Void> close() {
        return close(List.of(), transport.closed, Clock.now() + limit(), Pacing.FIRST_PAUSE);
    }

    private CompletableFuture<Void> close(List<String> lift, Signal abort, long deadline, long pause) {
        Request close = session.own(Request.closeSession(session.id, lift));
        return transport.send(close, abort, deadline - Clock.now()).thenAccept(response -> {
            if (response.status() != 200 && lift.isEmpty() && Clock.now() + pause < deadline) {
                Loop.after(Pacing.earlier(pause), () -> close(lift, abort, deadline, longer(pause)));
            }
            response.require();
        });
    }

    private CompletableFuture<Void> lift() {
        Signal abort = new Signal();
        Runnable giveUp = () -> Loop.after(transport.timeout, () -> abort.fire(LatchkeyException::closed));
        sessions.closing.add(giveUp);
        CompletableFuture<Void> lifted = lift(abort, Pacing.FIRST_PAUSE)
                .exceptionally(e -> warnOfMinimum(", and gives up", e))
                .thenRun(() -> sessions.closing.remove(giveUp));
        sessions.trackLift(session.names, lifted);
        return lifted;
    }

    private CompletableFuture<Void> lift(Signal abort, long pause) {
        return close(session.names, abort, Clock.now() + transport.timeout, pause).exceptionallyCompose(e -> {
            if (!(Loop.cause(e) instanceof LatchkeyException cause && transport.isTransient(cause))) {
                return CompletableFuture.failedFuture(e);
            }
            if (pause == Pacing.FIRST_PAUSE) {
                warnOfMinimum(" yet, and keeps trying", e);
            }
            return Loop.pause(Pacing.earlier(Math.min(pause, Pacing.MAX_PAUSE)))
                    .thenCompose(unused -> lift(abort, longer(pause)));
        });
    }

    private long limit() {
        return Math.max(session.ttl, transport.timeout);
    }

    private static long longer(long pause) {
        return Math.min(2 * pause, Pacing.MAX_PATIENCE);
    }

    private Void warnOfMinimum(String outlook, Throwable failure) {
        return warn(outlook + "; it may stay busy until holdAtLeast has elapsed or it is force-released, although no"
                + " work ran under it", failure);
    }

    private Void warn(String outlook, Throwable failure) {
        Threads.log(Level.WARNING,
                "the client cannot release " + session.subject + outlook + ": " + Loop.cause(failure), null);
        return null;
    }
}
