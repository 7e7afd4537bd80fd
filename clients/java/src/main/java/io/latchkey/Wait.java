package io.latchkey;

import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.LongFunction;

/**
 * An acquire that blocks at the server until a deadline. Its result is the first definite response, or null if there
 * is none one patience after the deadline.
 *
 * <p>Silence is normal here, so it cannot reveal a frozen node or a dead connection. The attempt is therefore
 * replaced regularly, and sooner if it may not have arrived or the client has moved.
 *
 * <p>A candidate stays queued after a timeout, so it polls instead: each attempt times out at the server before it
 * would be replaced, and the next one reuses the connection.
 */
final class Wait extends Attempts {
    /** A queued waiter must return within the five seconds for which a server keeps its position. */
    private static final long MAX_QUEUED_PAUSE = 3 * Clock.SECOND;

    private final List<String> names;
    /** Returns a request that blocks for at most the given time. */
    private final LongFunction<Request> request;
    private final boolean polls;
    private final long deadline;
    private final long refresh = transport.refresh;
    /** The least lifetime of an attempt after a move. It grows, so that waiters add little load to a slow cluster. */
    private long spacing = refresh / 10;
    private long refreshAt;
    /** Whether the client has moved since the newest attempt. */
    private boolean moved;
    /** Whether an attempt may have entered the lock's queue. */
    private boolean queued;
    /** Whether the newest attempt is a poll that has timed out at the server. */
    private boolean polled;

    Wait(Transport transport, List<String> names, LongFunction<Request> request, Signal abort, long deadline,
            boolean polls) {
        super(transport, abort);
        this.names = names;
        this.request = request;
        this.deadline = deadline;
        this.polls = polls;
    }

    @Override
    long step(Attempt done, long now) {
        long end = deadline + transport.pacing.patience(now);
        if (newest == null) {
            transport.failover.waiters.add(this);
            transport.crowds.join(names, this);
            send(transport.failover.preferred(), true, true);
        } else if (polls && done != null && done.response != null && done.response.notAcquired()) {
            if (done == newest) {
                polled = true;
                refreshAt = newest.started + refresh / 10;
            }
        } else if (done != null && done.response != null) {
            return finish(done.response);
        } else if (now >= end) {
            return finish(null);
        } else if (done == newest) {
            queued |= !refused;
            backOff(done, now);
            retryAt = Math.min(retryAt, queued ? now + Pacing.earlier(MAX_QUEUED_PAUSE) : NEVER);
        } else if (done == null && now >= replaceAt() && mayKeepAttempt(now)) {
            refreshAt = now + Pacing.earlier(refresh);
        } else if (done == null && now >= replaceAt()) {
            if (retryAt == NEVER && !polled && now < newest.started + 3 * refresh && transport.congested()) {
                // Replacements that queue for a handshake would displace the attempts that have reached the server.
                return Math.min(now + ThreadLocalRandom.current().nextLong(refresh / 10), end);
            }
            replace();
        } else if (done == null && now >= trimAt()) {
            abortSurplus();
        }
        return Math.min(Math.min(replaceAt(), trimAt()), end);
    }

    @Override
    void cleanUp() {
        transport.failover.waiters.remove(this);
        transport.crowds.leave(names, this);
    }

    /** Brings the next attempt forward, because the client has found a bad path. */
    void follow() {
        if (!moved) {
            moved = true;
            refreshAt = Math.min(refreshAt, newest.started + Pacing.later(spacing));
            wake();
        }
    }

    /** A waiter that is far back in its queue has time to find a dead connection. */
    private boolean mayKeepAttempt(long now) {
        return retryAt == NEVER && !moved && !polls && now < newest.started + 7 * refresh / 2
                && transport.crowds.isFarBack(names, this);
    }

    private void replace() {
        int preferred = transport.failover.preferred();
        if (retryAt != NEVER) {
            int target = moved ? preferred : retryTarget;
            send(target, refused, target != preferred); // no renewal notices if another node is frozen
        } else if (polled) {
            queued = true;
            send(preferred, true, false);
        } else {
            queued = true;
            spacing = moved ? Math.min(spacing * 2, refresh) : refresh / 10;
            send(moved || newest.target == preferred ? preferred : transport.after(newest.target), false, false);
        }
    }

    private void send(int target, boolean pooled, boolean doubtful) {
        long now = transport.now();
        long lifetime = doubtful ? refresh / 5 + 4 * transport.pacing.latency(now) : refresh;
        lifetime = Pacing.earlier(Math.min(lifetime, refresh));
        start(target, request.apply(polls ? lifetime : Clock.FOREVER), pooled);
        refreshAt = now + lifetime + (polls ? transport.pacing.patience(now) : 0);
        polled = false;
        moved = false;
    }

    private long replaceAt() {
        return retryAt == NEVER ? refreshAt : retryAt;
    }

    /** The overlap ensures that some attempt hears of a force-release or a deadlock. */
    private long trimAt() {
        return retryAt == NEVER && hasSurplus() ? newest.started + refresh / 20 : NEVER;
    }
}
