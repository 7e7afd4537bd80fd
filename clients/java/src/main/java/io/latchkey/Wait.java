package io.latchkey;

import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Supplier;

/**
 * An acquire that blocks at the server until a deadline. Its result is the first definite response, or null if there
 * is none one patience after the deadline.
 *
 * <p>Silence is normal here, so it cannot reveal a frozen node or a dead connection. The attempt is therefore
 * replaced regularly, and sooner if it may not have arrived or the client has moved.
 */
final class Wait extends Attempts {
    /** A queued waiter must return within the five seconds for which a server keeps its position. */
    private static final long MAX_QUEUED_PAUSE = 3 * Clock.SECOND;

    private final Supplier<Request> request;
    private final long deadline;
    private final long refresh = transport.refresh;
    /** The least lifetime of an attempt after a move. It grows, so that waiters add little load to a slow cluster. */
    private long spacing = refresh / 10;
    private long refreshAt;
    /** Whether the client has moved since the newest attempt. */
    private boolean moved;
    /** Whether an attempt may have entered the lock's queue. */
    private boolean queued;

    Wait(Transport transport, Supplier<Request> request, Signal abort, long deadline) {
        super(transport, abort);
        this.request = request;
        this.deadline = deadline;
    }

    @Override
    long step(Attempt done, long now) {
        long end = deadline + transport.pacing.patience(now);
        if (newest == null) {
            transport.failover.waiters.add(this);
            send(transport.failover.preferred(), true, true);
        } else if (done != null && done.response != null) {
            return finish(done.response);
        } else if (now >= end) {
            return finish(null);
        } else if (done == newest) {
            queued |= !refused;
            backOff(done, now);
            retryAt = Math.min(retryAt, queued ? now + Pacing.earlier(MAX_QUEUED_PAUSE) : NEVER);
        } else if (done == null && now >= replaceAt()) {
            if (retryAt == NEVER && now < newest.started + 3 * refresh && transport.congested()) {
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
    }

    /** Brings the next attempt forward, because the client has found a bad path. */
    void follow() {
        if (!moved) {
            moved = true;
            refreshAt = Math.min(refreshAt, newest.started + Pacing.later(spacing));
            wake();
        }
    }

    private void replace() {
        int preferred = transport.failover.preferred();
        if (retryAt != NEVER) {
            int target = moved ? preferred : retryTarget;
            send(target, refused, target != preferred); // no renewal notices if another node is frozen
        } else {
            queued = true;
            spacing = moved ? Math.min(spacing * 2, refresh) : refresh / 10;
            send(moved || newest.target == preferred ? preferred : transport.after(newest.target), false, false);
        }
    }

    private void send(int target, boolean pooled, boolean doubtful) {
        start(target, request.get(), pooled);
        long lifetime = doubtful ? refresh / 5 + 4 * transport.pacing.latency(newest.started) : refresh;
        refreshAt = newest.started + Pacing.earlier(Math.min(lifetime, refresh));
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
