package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import io.latchkey.LockLostException.Reason;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import java.util.function.Predicate;
import java.util.function.Supplier;

/**
 * The lease of one acquire or campaign. Times are in nanoseconds.
 *
 * <p>Closing the session releases its locks. It also makes every delayed or duplicated attempt of the acquire fail,
 * so none can take a lock again.
 */
final class Session {
    static final String TAKEN = "it was force-released, or its lease ended";
    /** How long a failed acquire waits for its removal from the queue, which then continues in the background. */
    static final long CLEANUP_WAIT = 250 * Clock.MILLISECOND;

    /** Leaves 70% of the TTL for an outage and the renewal after it. */
    private static final int RENEWALS_PER_TTL = 4;
    /** Renewals also detect force-releases and frozen nodes, so a long TTL must not make them rare. */
    private static final long MAX_RENEWAL_INTERVAL = 4 * Clock.SECOND;
    /** Bounds how late a loss is announced after a system suspend, which timers do not count. */
    private static final long CHECK_INTERVAL = Clock.SECOND;
    private static final long RENEWAL_POLL = 20 * Clock.MILLISECOND;

    final String id;
    final String subject;
    final long ttl;
    /** Fires when renewals stop. Its listeners must not block. */
    final Signal ended = new Signal();
    /** Fires when the client starts to close, before the lease is revoked. */
    final Signal evicted = new Signal();
    /** Fires at the first call of {@link #close()}. */
    final Signal closing = new Signal();
    /** Fires when the revocation has succeeded or was given up. */
    final Signal closed = new Signal();

    private final Transport transport;
    private final List<String> names;
    private final long interval;
    /** The cause of {@link #ended} after a release. */
    private final Supplier<LatchkeyException> released = () -> lost(Reason.RELEASED, "it was released");
    /** The monitors that lack permission. They could miss a force-release, so renewals do not count meanwhile. */
    private final Set<Request> denied = new HashSet<>();
    /** The send time of the last renewal that the server accepted. It is used on the loop. */
    private long accepted;
    private volatile Request renewal;
    /** The suffix of an expiry's message. It is empty unless an attempt has failed since the last renewal. */
    private volatile String lastFailure = "";
    /** A minimum hold applies only if the application has received the grant. */
    private volatile boolean received;
    /** Whether the server may have started a minimum, even if no grant has arrived. It is used on the loop. */
    private boolean mayHaveMinimum;
    /** If set, it returns the thread that runs a leader's work, or null. The lease must outlast that work. */
    private volatile Supplier<Thread> worker;

    /** The send time of the last renewal that counts. Invariant: it stays once a granted session has run out. */
    private long renewed;
    /** A waiter's lease may run out locally and recover, because nobody relies on it yet. */
    private boolean granted;
    private long grantedAt;
    /** The ends of the shortest hold, unless the server keeps that, and of the longest. */
    private volatile long keepUntil;
    private volatile long giveUpAt = Long.MAX_VALUE;

    /** The subject names the locks or the election in messages. */
    Session(Transport transport, List<String> names, String subject, Response opened) {
        this.transport = transport;
        this.subject = subject;
        this.names = names;
        id = opened.require().path("session_id").asText();
        ttl = Math.min(TimeUnit.MILLISECONDS.toNanos(opened.body().path("ttl_ms").asLong()), Clock.FOREVER);
        interval = Math.min(ttl / RENEWALS_PER_TTL, MAX_RENEWAL_INTERVAL);
        renewed = opened.sent();
        renewal = Request.renewSession(id);
    }

    synchronized void start() {
        scheduleRenewal(renewed);
    }

    long lease() {
        return Long.parseUnsignedLong(id, 16);
    }

    /** Returns the key of the session's entry in a queue or election. */
    String keyUnder(String name) {
        return name + "/" + Long.toHexString(lease());
    }

    /** Returns the time for which the lease is guaranteed to last. 5% of the TTL is reserved for clock drift. */
    synchronized long remaining() {
        return ended.fired() ? 0 : Math.max(0, Math.min(expiry(), giveUpAt) - Clock.now());
    }

    /** Turns a waiter into a holder. If its renewals are overdue, it first waits for one. */
    CompletableFuture<Void> hold(LockOptions.Bounds bounds, long requested) {
        return awaitRenewal(Clock.now()).thenRun(() -> {
            if (evicted.fired()) {
                throw LatchkeyException.closed();
            }
            checkExpiry();
            ended.check();
            long since = Clock.now();
            keepUntil = since + bounds.least();
            giveUpAt = since + bounds.most();
            report((listener, name) -> listener.acquired(name, Duration.ofNanos(since - requested)));
            ended.add(() -> reportEnd(Duration.ofNanos(Clock.now() - since)));
            expire();
        });
    }

    private synchronized CompletableFuture<Void> awaitRenewal(long since) {
        ended.check();
        if (remaining() >= ttl / 3 * 2 || renewed >= since && remaining() > 0) {
            granted = true;
            grantedAt = since;
            return CompletableFuture.completedFuture(null);
        }
        if (Clock.now() - since > transport.timeout) {
            throw transport.unavailable(since, transport.timeout, null);
        }
        return Loop.pause(RENEWAL_POLL).thenCompose(unused -> awaitRenewal(since));
    }

    void renewWith(Request request) {
        renewal = request;
    }

    void mayHaveMinimum(boolean may) {
        mayHaveMinimum = may;
    }

    void receive() {
        received = true;
    }

    void outlast(Supplier<Thread> thread) {
        worker = thread;
    }

    /** Waits until an evicted leader's work has stopped. It returns false if that work waits for the caller. */
    boolean awaitWork() {
        return worker == null || Resignation.await(closing, () -> worker.get());
    }

    /** Repeats a read as often as the renewal, and ends the session if the result fails the test. */
    void monitor(Request request, Predicate<JsonNode> held) {
        monitor(request.asStep(), held, Pacing.earlier(interval));
    }

    private void monitor(Request request, Predicate<JsonNode> held, long delay) {
        Loop.after(delay, () -> {
            long started = Clock.now();
            transport.send(request, ended, transport.timeout).thenApply(Response::require).whenComplete((body, e) -> {
                if (Loop.cause(e) instanceof PermissionDeniedException cause) {
                    denied.add(request);
                    transport.failed(cause);
                    failed(cause);
                } else if (e != null) {
                    Threads.log(Level.DEBUG, "cannot check " + subject + ": " + Loop.cause(e), null);
                } else if (held.test(body)) {
                    denied.remove(request);
                    extend();
                } else {
                    lose(lost(Reason.TAKEN, TAKEN));
                }
                if (!ended.fired()) {
                    monitor(request, held, started + Pacing.earlier(interval) - Clock.now());
                }
            });
        });
    }

    LockLostException lost(Reason reason, String detail) {
        return new LockLostException(subject + " is not held: " + detail, null, reason);
    }

    LockLostException lost(Response gone, String detail) {
        return new LockLostException(subject + " is not held: " + detail, gone.code(),
                gone.sessionGone() ? Reason.EXPIRED : Reason.TAKEN);
    }

    /** Ends the session if its time has run out. A process that was paused calls this before any timer does. */
    boolean checkExpiry() {
        if (remaining() == 0 && !ended.fired()) {
            lose(expiry() >= giveUpAt ? lost(Reason.HOLD_LIMIT, "holdAtMost elapsed") : lost(Reason.EXPIRED,
                    "its lease was not renewed in time" + lastFailure));
        }
        return ended.fired();
    }

    /** Returns the time until which the lease is sure to last. */
    private synchronized long expiry() {
        return renewed + ttl - ttl / 20;
    }

    /** Stops the renewals. The lease is not revoked before the holder has had time to stop. */
    private void lose(LockLostException cause) {
        ended.fire(() -> LockLostException.from(cause));
        if (!closing.fired()) {
            Future<?> timer = Threads.onTimer(ttl, () -> closed.fire(released));
            closed.add(() -> timer.cancel(false));
        }
    }

    /** After the shortest hold, stops the renewals and revokes the lease in the background. It is idempotent. */
    void close() {
        if (!closing.fire(released)) {
            return;
        }
        long remainder = keepUntil - Clock.now();
        if (remainder > 0 && received) {
            giveUpAt = Long.MAX_VALUE; // equal bounds must not turn the release into a loss
            Future<?> timer = Threads.onTimer(remainder, () -> ended.fire(released));
            ended.add(() -> timer.cancel(false));
        } else {
            ended.fire(released);
        }
        ended.add(() -> Loop.execute(this::revoke));
    }

    /** Like close, but ignores the shortest hold, because the application has not received the grant. */
    void abandon() {
        received = false;
        ended.fire(released);
        close();
    }

    /** Like close. The future completes with the revocation, or this long after its start. */
    CompletableFuture<Void> close(long limit) {
        close();
        CompletableFuture<Void> done = new CompletableFuture<>();
        ended.add(() -> {
            Future<?> timer = Loop.after(Math.min(limit, transport.timeout), () -> done.complete(null));
            closed.add(() -> {
                timer.cancel(false);
                Loop.execute(() -> done.complete(null));
            });
        });
        return done;
    }

    /** Like {@link #close(long)}, for a thread of the application, even if that is interrupted. */
    void closeAndWait(long limit) {
        close();
        awaitShortestHold();
        closed.await(Clock.now() + Math.min(limit, transport.timeout));
    }

    void awaitShortestHold() {
        ended.await(keepUntil);
    }

    /** Closes the session because its client closes. A leader closes it itself, after its task has returned. */
    void evict() {
        evicted.fire(() -> lost(Reason.RELEASED, "the client was closed"));
        if (worker == null) {
            failWaiter(LatchkeyException::closed);
            close();
        } else {
            Resignation.limit(this);
        }
    }

    private void revoke() {
        List<Request> lifts = received || !mayHaveMinimum ? List.of()
                : names.stream().map(this::keyUnder).map(Request::liftMinimum).toList();
        new Revocation(transport, id, subject, lifts, Clock.now() + Math.max(ttl, transport.timeout))
                .run().thenRun(() -> closed.fire(released));
    }

    private void expire() {
        LeakWatch.report();
        if (!checkExpiry()) {
            // All sessions share one wake-up.
            Threads.onTimer(Math.min(remaining(), CHECK_INTERVAL - Clock.now() % CHECK_INTERVAL), this::expire);
        }
    }

    private void scheduleRenewal(long sent) {
        renewWhenDue(sent, Clock.now() - sent, Pacing.earlier(MAX_RENEWAL_INTERVAL),
                sent + Pacing.earlier(ttl / RENEWALS_PER_TTL));
    }

    /** A slow server gets fewer renewals, but a holder still checks for a force-release every five seconds. */
    private synchronized void renewWhenDue(long sent, long took, long pause, long latest) {
        long from = granted ? Math.max(sent + Math.min(took, Clock.SECOND), grantedAt) : sent + 2 * took;
        long left = Math.min(from + pause, latest) - Clock.now();
        if (left <= 0) {
            Loop.execute(this::renew);
        } else if (!ended.fired()) {
            Loop.after(Math.min(left, MAX_RENEWAL_INTERVAL), () -> renewWhenDue(sent, took, pause, latest));
        }
    }

    private void renew() {
        if (ended.fired()) {
            return;
        }
        long started = Clock.now();
        Future<?> overdue = Loop.after(interval, () -> reportFailure(transport.unavailable(started, interval, null)));
        transport.renew(renewal, ended, new Retry.Lease(ttl, expiry(), this::failed)).thenAccept(response -> {
            if (response.gone()) {
                lose(lost(response, TAKEN));
                return;
            }
            response.require();
            accepted = response.sent();
            extend();
            scheduleRenewal(response.sent());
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

    synchronized boolean waits() {
        return !granted && !ended.fired();
    }

    /** Ends the session unless it is a holder's, and reports whether it has ended. */
    synchronized boolean failWaiter(Supplier<LatchkeyException> cause) {
        if (!granted) {
            ended.fire(cause);
        }
        return ended.fired();
    }

    private void failed(LatchkeyException cause) {
        lastFailure = "; last failure: " + cause.getMessage();
        reportFailure(cause);
    }

    private void reportFailure(LatchkeyException cause) {
        report((listener, name) -> listener.renewalFailed(name, cause));
    }

    private void reportEnd(Duration held) {
        if (ended.firedWith(released)) {
            report((listener, name) -> listener.released(name, held));
        } else {
            report((listener, name) -> listener.lost(name, held, LockLostException.from(ended.exception())));
        }
    }

    private void report(BiConsumer<LatchkeyListener, String> event) {
        transport.report(names, event);
    }
}
