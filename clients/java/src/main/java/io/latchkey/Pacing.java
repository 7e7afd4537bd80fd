package io.latchkey;

import java.util.concurrent.ThreadLocalRandom;

/** Decides when a client's calls are overdue, and when it may probe. Times are in nanoseconds. */
final class Pacing {
    static final long MAX_PATIENCE = 8 * Clock.SECOND;
    /** The least patience and probe interval while a balancer may keep choosing a bad node. */
    static final long WARY_PATIENCE = 250 * Clock.MILLISECOND;
    /** The pause after a failure: at first, and at most. */
    static final long FIRST_PAUSE = 100 * Clock.MILLISECOND;
    static final long MAX_PAUSE = Clock.SECOND;

    private static final long MIN_PATIENCE = 750 * Clock.MILLISECOND;
    private static final long PROBE_INTERVAL = 2 * Clock.SECOND;
    /** How long a client remembers a latency, a probe or a move. */
    private static final long MEMORY = 15 * Clock.SECOND;

    private long latency;
    private long observed;
    private long interval;
    private long probed = -MEMORY;
    private long probeAt;
    private long moved = -MEMORY;
    private long waryUntil;

    static long earlier(long delay) {
        return (long) (delay * ThreadLocalRandom.current().nextDouble(0.85, 1));
    }

    static long later(long delay) {
        return (long) (delay * ThreadLocalRandom.current().nextDouble(1, 1.25));
    }

    /** Returns the time until a renewal's next attempt. A waiter slows down again after its lease has run out. */
    static long renewal(long ttl, long remaining) {
        return Math.max(earlier(Math.abs(remaining) / 3), Math.max(ttl / 100, 50 * Clock.MILLISECOND));
    }

    long latency(long now) {
        return now < observed + MEMORY ? latency : 0;
    }

    long patience(long now) {
        return Math.max(now < waryUntil ? WARY_PATIENCE : MIN_PATIENCE, Math.min(4 * latency(now), MAX_PATIENCE));
    }

    long probeAt() {
        return probeAt;
    }

    /** Records a latency. The patience dates from the request, so that one stall counts once. */
    void observe(long took, long patience, long now) {
        latency = Math.max(Math.min(took, patience), latency(now) / 2);
        observed = now;
    }

    void probed(long now) {
        long first = now < waryUntil ? WARY_PATIENCE : PROBE_INTERVAL;
        interval = now < probed + MEMORY ? Math.min(2 * interval, MAX_PATIENCE) : first;
        probed = now;
        probeAt = now + later(interval);
    }

    /** No path was faster than one that took this long, so an equally slow call needs no probe. */
    void probeLost(long took, long now) {
        probeAt = Math.max(probeAt, now + Math.min(2 * took, MAX_PATIENCE));
    }

    void moved(boolean sameTarget, long now) {
        if (sameTarget || now < moved + MEMORY) { // every endpoint may be a balancer
            waryUntil = now + MEMORY;
        }
        moved = now;
        probed = -MEMORY;
        probeAt = 0;
    }
}
