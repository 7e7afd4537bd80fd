package io.latchkey;

import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Supplier;

/**
 * An acquire that blocks at the server until a deadline. Its result is the first definite response, or null if there
 * is none shortly after the deadline.
 *
 * <p>Silence is normal here, so it cannot reveal a frozen node or a dead connection. The attempt is therefore
 * replaced regularly, and sooner if it is on a pooled connection or other calls have failed over.
 */
final class Wait extends Attempts {
    private final Supplier<Request> request;
    private final long end;
    private final long refresh;
    private final long shortest;
    private Attempt newest;
    /** The lifetime of a suspect attempt. It grows, so that waiters add little load to a slow cluster. */
    private long hurry;
    /** Negative unless the newest attempt has failed. */
    private long retryAt = -1;

    Wait(Transport transport, Supplier<Request> request, Signal abort, long deadline) {
        super(transport, abort);
        this.request = request;
        end = deadline + Hedge.DELAY;
        refresh = transport.refresh;
        shortest = refresh / 10;
        hurry = shortest;
    }

    @Override
    long step(Attempt done, long now) {
        if (newest == null) {
            transport.waiters.add(this);
            newest = start(transport.preferred(), request.get(), true);
        } else if (done != null && done.response != null) {
            if (!done.request.keepsPosition() || !done.response.rejects(Request.KEEP_POSITION)) {
                return finish(done.response);
            }
            if (done == newest) { // the next attempt has the field again, as nodes may differ or be upgraded
                newest = start(done.target, request.get().withoutKeepPosition(), done.pooled);
            }
        } else if (now >= end) {
            return finish(null);
        } else if (done == newest && done.refused()) {
            retryAt = now + backoff(done.rejection);
        } else if (done == newest) {
            retryAt = now + backoff(isEmpty() ? Transport.MAX_RETRY_PAUSE : shortest);
        } else if (done == null && now >= replaceAt()) {
            if (retryAt < 0 && now < newest.started + 3 * refresh && transport.congested()) {
                // Replacements that queue for a handshake would displace the attempts that have reached the server.
                return Math.min(now + ThreadLocalRandom.current().nextLong(shortest), end);
            }
            if (retryAt < 0 && !newest.pooled) {
                hurry = suspect() ? Math.min(hurry * 2, refresh) : shortest;
            }
            newest = start(retryAt < 0 ? transport.preferred() : transport.after(newest.target), request.get(), false);
            retryAt = -1;
        } else if (done == null && now >= trimAt()) {
            abortSurplus();
        }
        return Math.min(Math.min(replaceAt(), trimAt()), end);
    }

    @Override
    void cleanUp() {
        transport.waiters.remove(this);
    }

    private boolean suspect() {
        return newest.pooled || newest.target != transport.preferred() || transport.failedOverSince(newest.started);
    }

    private long replaceAt() {
        return retryAt >= 0 ? retryAt : newest.started + (suspect() ? hurry : refresh);
    }

    /** The overlap ensures that some attempt hears of a force-release or a deadlock. */
    private long trimAt() {
        return retryAt < 0 && hasSurplus() ? newest.started + refresh / 20 : end;
    }
}
