package io.latchkey;

import java.lang.System.Logger.Level;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.function.Supplier;

/** Keeps the wait for a leader's work bounded, and free of deadlocks. */
final class Resignation {
    private static final long POLL = 100 * Clock.MILLISECOND;
    /** Maps each thread in {@link #await} to the worker that it waits for. */
    private static final Map<Thread, Supplier<Thread>> WAITS = new ConcurrentHashMap<>();

    private Resignation() {
    }

    /** Resigns with a warning unless the session closes within one TTL. Renewals continue until then. */
    static void limit(Session session) {
        Future<?> timer = Threads.onTimer(session.ttl, () -> {
            Threads.log(Level.WARNING, "giving up the " + session.subject + " although its task or callback has not"
                    + " returned within the TTL of " + session.ttl / Clock.MILLISECOND + " ms", null);
            session.close();
        });
        session.closing.add(() -> timer.cancel(false));
    }

    /**
     * Waits for a signal that follows the end of a leader's work, even on an interrupted thread.
     *
     * @param worker returns the thread that runs the work, or null
     * @return false if the work cannot end before the caller returns, as when two callbacks close their client
     */
    static boolean await(Signal done, Supplier<Thread> worker) {
        WAITS.put(Thread.currentThread(), worker);
        try {
            while (!done.fired() && !waitsForCaller(worker)) {
                done.await(Clock.now() + POLL);
            }
            return done.fired();
        } finally {
            WAITS.remove(Thread.currentThread());
        }
    }

    private static boolean waitsForCaller(Supplier<Thread> worker) {
        Set<Thread> chain = new HashSet<>();
        Thread next = worker.get();
        while (next != null && chain.add(next)) {
            next = WAITS.getOrDefault(next, () -> null).get();
        }
        return chain.contains(Thread.currentThread());
    }
}
