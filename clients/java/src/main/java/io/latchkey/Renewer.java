package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import io.latchkey.LockLostException.Reason;
import java.lang.System.Logger.Level;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Predicate;
import java.util.function.Supplier;

/** Renews a session's lease and checks its queue entries, until the session ends. Times are in nanoseconds. */
final class Renewer {
    /** Leaves 70% of the TTL for an outage and the renewal after it. */
    private static final int RENEWALS_PER_TTL = 4;
    /** Renewals also detect force-releases and frozen nodes, so a long TTL must not make them rare. */
    private static final long MAX_RENEWAL_INTERVAL = 4 * Clock.SECOND;
    private static final long RENEWAL_POLL = 20 * Clock.MILLISECOND;
    /** Bounds how long the search for its cause delays a holder's notice of a loss. */
    private static final long HOLDER_PROBE = 500 * Clock.MILLISECOND;

    private final Session session;
    private final Transport transport;
    private final Signal ended;
    private final long ttl;
    private final long interval;
    /** The monitors that lack permission. They could miss a force-release, so renewals do not count meanwhile. */
    private final Set<Request> denied = new HashSet<>();
    /** The send time of the last renewal that the server accepted. It is used on the loop. */
    private long accepted;
    private volatile Renewal renewal;
    /** The suffix of an expiry's message. It is empty unless an attempt has failed since the last renewal. */
    private volatile String lastFailure = "";

    /** The send time of the last renewal that counts. Invariant: it stays once a granted session has run out. */
    private long renewed;
    /** A waiter's lease may run out locally and recover, because nobody relies on it yet. */
    private boolean granted;
    private long grantedAt;
    /** The timer of the next renewal, or null. */
    private volatile Future<?> timer;

    /** The name is that of the lock which the request also checks, or null. */
    private record Renewal(Request request, String name) {
    }

    /** {@code renewed} is the send time of the request that opened the lease, or last renewed it. */
    Renewer(Session session, Transport transport, long renewed) {
        this.session = session;
        this.transport = transport;
        ended = session.ended;
        ttl = session.ttl;
        interval = Math.min(ttl / RENEWALS_PER_TTL, MAX_RENEWAL_INTERVAL);
        this.renewed = renewed;
        renewWith(Request.renewSession(session.id), null);
    }

    synchronized void start() {
        if (session.reused) {
            // The acquire renews the lease, so the first renewal is due as for a new session, but before the leader's
            // checkpoint. An immediate one could prolong an entry that a late request has left.
            long now = Clock.now();
            long latest = Math.max(now + ttl / 20 + interval / Renewals.SLOTS_PER_INTERVAL, renewed + ttl / 20 * 9);
            renewWhenDue(Math.min(now, latest - interval), transport.pacing.latency(now));
        } else {
            scheduleRenewal(renewed);
        }
        ended.add(() -> {
            if (timer != null) {
                timer.cancel(false);
            }
        });
    }

    /** Returns the send time of the last renewal that counts. */
    synchronized long renewed() {
        return renewed;
    }

    /** Reports whether the server has accepted a renewal other than that of the acquire. */
    boolean hasRenewed() {
        return accepted > 0;
    }

    /** Counts the renewal by the acquire that has granted the lock. */
    synchronized void renewedByAcquire(long sent) {
        renewed = Math.max(renewed, sent);
    }

    /** Returns the time for which the lease is guaranteed to last. */
    synchronized long remaining() {
        return ended.fired() ? 0 : Math.max(0, expiry() - Clock.now());
    }

    /** Returns the time until which the lease is sure to last. 5% of the TTL is reserved for clock drift. */
    synchronized long expiry() {
        return renewed + ttl - ttl / 20;
    }

    /** Returns the error for a lease that has run out. */
    Supplier<LatchkeyException> expired() {
        String detail = "its lease was not renewed in time" + lastFailure;
        return () -> session.lost(Reason.EXPIRED, detail);
    }

    /** Makes the lease a holder's. If its renewals are overdue, it first waits for one. */
    CompletableFuture<Void> awaitRenewal(long since) {
        return awaitRenewal(since, transport.timeout / RENEWAL_POLL);
    }

    /** Counts polls instead of time, so that a pause of the process does not use up the request timeout. */
    private synchronized CompletableFuture<Void> awaitRenewal(long since, long polls) {
        ended.check();
        if (remaining() >= ttl / 3 * 2 || renewed >= since && remaining() > 0) {
            granted = true;
            grantedAt = since;
            return CompletableFuture.completedFuture(null);
        }
        if (polls < 0) {
            throw transport.unavailable(since, transport.timeout, null);
        }
        return Loop.pause(RENEWAL_POLL).thenCompose(unused -> awaitRenewal(since, polls - 1));
    }

    /** Sets the request that renews the lease. The name is that of the lock which it also checks, or null. */
    void renewWith(Request request, String name) {
        renewal = new Renewal(session.own(request), name);
    }

    /** Repeats a read as often as the renewal, and reports the name as lost if the result fails the test. */
    void monitor(String name, Request request, Predicate<JsonNode> held) {
        monitor(name, session.own(request.asStep()), held, Pacing.earlier(interval));
    }

    private void monitor(String name, Request request, Predicate<JsonNode> held, long delay) {
        Loop.after(delay, () -> {
            long started = Clock.now();
            transport.send(request, ended, transport.timeout).thenApply(Response::require).whenComplete((body, e) -> {
                if (Loop.cause(e) instanceof PermissionDeniedException cause) {
                    denied.add(request);
                    transport.failed(cause);
                    failed(cause);
                } else if (e != null) {
                    Threads.log(Level.DEBUG, "cannot check " + session.subject + ": " + Loop.cause(e), null);
                } else if (held.test(body)) {
                    denied.remove(request);
                    extend();
                } else {
                    denied.remove(request);
                    loseEntry(name, null);
                    return;
                }
                if (!ended.fired()) {
                    monitor(name, request, held, started + Pacing.earlier(interval) - Clock.now());
                }
            });
        });
    }

    /**
     * Finds out why a queue entry is gone. The server reports a force-release and the end of the lease alike, so this
     * asks for the lease. Without a response within the limit, the lease clock decides.
     *
     * @param code the server's error code, or null
     * @param detail describes the loss if the lease still exists
     */
    CompletableFuture<LockLostException> explain(String code, String detail, long limit) {
        if (Response.SESSION_NOT_FOUND.equals(code)) {
            return CompletableFuture.completedFuture(leaseGone(code));
        }
        Request probe = session.own(Request.renewSession(session.id).asStep());
        return transport.send(probe, ended, limit).handle((response, e) -> {
            boolean expired = e == null ? response.gone() : remaining() == 0;
            return expired ? leaseGone(code) : session.lost(Reason.TAKEN, detail, code);
        });
    }

    LockLostException leaseGone(String code) {
        return session.lost(Reason.EXPIRED, "its lease expired or was revoked", code);
    }

    private CompletableFuture<Void> loseEntry(String name, String code) {
        return explain(code, Session.TAKEN, HOLDER_PROBE).thenAccept(cause -> session.lose(name, cause));
    }

    private void scheduleRenewal(long sent) {
        renewWhenDue(sent, Clock.now() - sent);
    }

    /** A slow server gets fewer renewals, but a holder still checks for a force-release every five seconds. */
    private synchronized void renewWhenDue(long sent, long took) {
        long last = Math.max(sent, renewed);
        long from = granted ? Math.max(last + Math.min(took, Clock.SECOND), grantedAt) : last + 2 * took;
        long due = Math.min(from + MAX_RENEWAL_INTERVAL, last + ttl / RENEWALS_PER_TTL);
        long left = transport.batches.align(due, interval) - Clock.now();
        if (left <= 0) {
            Loop.execute(this::renew);
        } else if (!ended.fired()) {
            timer = Loop.after(Math.min(left, MAX_RENEWAL_INTERVAL), () -> renewWhenDue(sent, took));
        }
    }

    private void renew() {
        if (ended.fired()) {
            return;
        }
        long started = Clock.now();
        Future<?> overdue = Loop.after(interval, () -> {
            if (Clock.now() - started < interval + Clock.PAUSE) {
                reportFailure(transport.unavailable(started, interval, null));
            }
        });
        Renewal sent = renewal;
        Retry.Lease lease = new Retry.Lease(ttl, expiry(), this::failed);
        transport.batches.renew(sent.request(), ended, lease).thenAccept(response -> {
            if (!response.gone()) {
                response.require();
                accepted = response.sent();
                extend();
                scheduleRenewal(response.sent());
            } else if (sent.name() == null) {
                session.end(() -> leaseGone(response.code()));
            } else {
                renewWith(Request.renewSession(session.id), null); // for the session's other locks
                loseEntry(sent.name(), response.code()).thenRun(this::renew);
            }
        }).whenComplete((unused, e) -> {
            overdue.cancel(false);
            if (e != null && !ended.fired()) {
                renewAgain(Loop.cause(e));
            }
        });
    }

    /** Only the expiry of the lease ends the attempts. */
    private void renewAgain(Throwable failure) {
        if (failure instanceof LatchkeyException cause) {
            failed(cause);
            if (remaining() == 0 && failWaiter(() -> cause)) {
                return;
            }
        }
        transport.failed(failure);
        long pause = Math.min(Pacing.earlier(Pacing.MAX_PAUSE), Pacing.renewal(ttl, expiry() - Clock.now()));
        Loop.after(pause, this::renew);
    }

    private synchronized void extend() {
        if (accepted > renewed && (!granted || remaining() > 0 && denied.isEmpty())) {
            renewed = accepted;
            lastFailure = "";
        }
    }

    private synchronized boolean isGranted() {
        return granted;
    }

    synchronized boolean waits() {
        return !granted && !ended.fired();
    }

    /** Ends the session unless it is a holder's, and reports whether it has ended. */
    synchronized boolean failWaiter(Supplier<LatchkeyException> cause) {
        if (!granted) {
            session.end(cause);
        }
        return ended.fired();
    }

    private void failed(LatchkeyException cause) {
        if (isGranted() && session.checkExpiry()) {
            return; // a failure after a pause did not cause the expiry
        }
        lastFailure = "; last failure: " + cause.getMessage();
        reportFailure(cause);
    }

    private void reportFailure(LatchkeyException cause) {
        session.report((listener, name) -> listener.renewalFailed(name, cause));
    }
}
