package io.latchkey;

import java.lang.System.Logger.Level;
import java.lang.ref.PhantomReference;
import java.lang.ref.ReferenceQueue;

/**
 * Warns once if the application can no longer release a held grant. It never releases the lock, because work may still
 * use the token.
 */
final class LeakWatch extends PhantomReference<Grant> {
    private static final ReferenceQueue<Grant> COLLECTED = new ReferenceQueue<>();
    private static final long OWNER_POLL = Clock.SECOND;

    private final GrantState state;
    private final String subject;

    private LeakWatch(Grant grant) {
        super(grant, COLLECTED);
        state = grant.state;
        subject = grant.session.subject;
    }

    /** The owner is the only thread that can release the grant, or null. */
    static void start(Grant grant, Thread owner) {
        LeakWatch watch = new LeakWatch(grant);
        if (owner == null) {
            grant.session.ended.add(watch::clear); // the listener also keeps the watch reachable
        } else {
            watch.clear(); // the owner's end also drops the grant, which must not cause a second warning
            watch.poll(owner);
        }
    }

    /** Logs the leaks since the last call, without blocking. Unlike a Cleaner, it needs no thread of its own. */
    static void report() {
        while (COLLECTED.poll() instanceof LeakWatch watch) {
            watch.warn("was garbage collected while held", "keep each grant, and close it");
        }
    }

    private void poll(Thread owner) {
        if (!owner.isAlive()) {
            warn("belongs to thread \"" + owner.getName() + "\", which has ended", "call unlock in a finally block");
        } else if (state.isLeased()) {
            Threads.onTimer(OWNER_POLL, () -> poll(owner));
        }
    }

    private void warn(String problem, String remedy) {
        if (state.isLeased()) {
            Threads.log(Level.WARNING, "the grant of " + subject + " " + problem
                    + ", so the client keeps renewing it; " + remedy, null);
        }
    }
}
