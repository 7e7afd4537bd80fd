package io.latchkey;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;

/** A call that does not block at the server. It is retried until any attempt gets a definite response. */
final class Retry extends Attempts {
    /** The time after which an unanswered attempt counts as failed. The server times out earlier. */
    private static final long SILENCE = 10 * Clock.SECOND;

    final long began = transport.now();
    /** The number of attempts so far, and the client's preferred target at the last one. */
    int count;
    int preferred = -1;

    private final Request request;
    private final Window.Slot slot;
    private final long limit;
    /** Null unless the call is a renewal. */
    private final Lease lease;
    private final Turns turns;
    private final double jitter = ThreadLocalRandom.current().nextDouble(1, 1.25);
    private CompletableFuture<Void> settled;
    private long deadline;
    /** Whether the limit has restarted after a pause of the process. */
    private boolean resumed;
    private long enterAt;
    private long silentAt;
    private long pacedAt;
    private String lastCode;

    /** A lease at the start of its renewal. The consumer learns of each failed attempt. */
    record Lease(long ttl, long expiry, Consumer<LatchkeyException> onFailure) {
    }

    Retry(Transport transport, Request request, Signal abort, long limit, Lease lease) {
        super(transport, abort);
        this.request = request;
        this.lease = lease;
        this.limit = limit;
        deadline = began + limit;
        slot = (lease == null ? transport.calls : transport.renewals).new Slot(request.rank(), this::wake);
        turns = lease == null ? Turns.none() : new Turns(began, lease.ttl());
    }

    @Override
    CompletableFuture<Response> run() {
        return lease != null ? super.run() : super.run().thenCompose(response -> settled.thenApply(unused -> response));
    }

    @Override
    long step(Attempt done, long now) {
        if (done != null && done.response != null) {
            settled = transport.failover.completed(this, done, now);
            return finish(done.response);
        }
        if (done != null) {
            lastCode = done.rejection == null ? null : done.rejection.code;
            if (lease != null) {
                lease.onFailure().accept(new UnavailableException(transport.lastFailure(), lastCode));
            }
            if (isEmpty() || done == newest && !refused) {
                backOff(done, now);
            }
        }
        checkDeadline(now);
        updateSlot(now);
        return Math.min(slot.state == Window.State.ADMITTED ? withSlot(now) : withoutSlot(now), deadline);
    }

    @Override
    void cleanUp() {
        leave();
        // A slow server makes releases overtake renewals. A new connection for each would keep it slow.
        if (lease != null && count == 1 && !isEmpty() && transport.draining.isDone()) {
            detach(newest);
            transport.draining = newest.outcome;
            Future<?> timer = transport.schedule(Pacing.MAX_PATIENCE, newest::cancel);
            newest.outcome.whenComplete((response, failure) -> timer.cancel(false));
        }
    }

    private void leave() {
        slot.leave();
        transport.failover.calls.remove(this);
    }

    boolean unanswered() {
        return !isEmpty() && retryAt == NEVER;
    }

    /** Notes another call's response. If that call is older, the server is working through a backlog. */
    void progressed(Attempt other, long now) {
        if (other.started <= newest.started) {
            silentAt = Math.max(silentAt, now + SILENCE);
        }
    }

    void repeat(int target, boolean pooled) {
        send(target, pooled);
        slot.since = newest.started;
        wake();
    }

    /** The endpoints had no chance while the process was paused, so the limit then restarts, once. */
    private void checkDeadline(long now) {
        if (now < deadline) {
            return;
        }
        if (resumed || now - Clock.PAUSE < dueAt) {
            throw transport.unavailable(began, limit, lastCode);
        }
        resumed = true;
        deadline = now + limit;
    }

    private void updateSlot(long now) {
        if (slot.state == Window.State.EVICTED) {
            leave();
            long pause = Pacing.earlier(Clock.SECOND << Math.min(slot.evictions - 1, 3));
            enterAt = Math.min(Math.max(now + pause, retryAt == NEVER ? 0 : retryAt), pace(now));
        } else if (slot.state == Window.State.OUTSIDE && now >= enterAt) {
            enterAt = NEVER;
            slot.enter();
        } else if (slot.state == Window.State.ADMITTED && count == 0 && lease == null
                && request.rank() == Window.Rank.INITIAL
                && deadline - now < Math.min(4 * transport.pacing.latency(now), now - began)) {
            slot.leave(); // it would time out in flight, which costs a connection and leaves a lease behind
        }
    }

    private long withSlot(long now) {
        if (transport.failover.calls.add(this)) {
            if (isEmpty() || preferred != transport.failover.preferred()) {
                sendOnward();
            }
            pacedAt = pace(newest.started);
        } else if (now >= pacedAt || unanswered() && now >= silentAt) {
            sendOnward();
            pacedAt = pace(now);
        } else if (now >= retryAt) {
            send(retryTarget, refused);
        } else if (unanswered() && now >= probeAt(now)) {
            transport.pacing.probed(now);
            transport.failover.probe(now);
        }
        return Math.min(pacedAt, unanswered() ? Math.min(silentAt, probeAt(now)) : retryAt);
    }

    /** Without a slot, only a renewal has attempts: those of its {@link Turns}. */
    private long withoutSlot(long now) {
        long lifetime = lease == null ? 0 : Math.max(turns.patience(), 4 * transport.pacing.latency(now));
        if (!isEmpty() && now >= newest.started + lifetime) {
            abortAll();
        }
        if (now >= turns.next()) {
            sendOnward();
        }
        return Math.min(Math.min(enterAt, turns.next()), isEmpty() ? NEVER : newest.started + lifetime);
    }

    private long probeAt(long now) {
        return Math.max(newest.started + (long) (transport.pacing.patience(now) * jitter), transport.pacing.probeAt());
    }

    private long pace(long from) {
        return lease == null ? NEVER : from + Pacing.renewal(lease.ttl(), lease.expiry() - from);
    }

    private void sendOnward() {
        send(count == 0 ? transport.failover.preferred() : transport.after(newest.target), refused && isEmpty());
    }

    /** Starts an attempt. If the client has moved since the previous one, it follows the client instead. */
    private void send(int target, boolean pooled) {
        boolean follows = preferred != transport.failover.preferred();
        preferred = transport.failover.preferred();
        start(follows ? preferred : target, request, follows || pooled);
        count++;
        turns.take(newest.started);
        silentAt = newest.started + Pacing.later(SILENCE);
    }
}
