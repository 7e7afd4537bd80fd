package io.latchkey;

import java.lang.System.Logger.Level;
import java.lang.ref.PhantomReference;
import java.lang.ref.ReferenceQueue;

/** Warns if a held grant is collected. It never releases the lock, because work may still use the token. */
final class LeakWatch extends PhantomReference<Grant> {
    private static final ReferenceQueue<Grant> COLLECTED = new ReferenceQueue<>();

    private final GrantState state;
    private final String subject;

    private LeakWatch(Grant grant) {
        super(grant, COLLECTED);
        state = grant.state;
        subject = grant.session.subject;
    }

    static void start(Grant grant) {
        grant.session.ended.add(new LeakWatch(grant)::clear); // the listener also keeps the watch reachable
    }

    /** Logs the leaks since the last call, without blocking. Unlike a Cleaner, it needs no thread of its own. */
    static void report() {
        while (COLLECTED.poll() instanceof LeakWatch watch) {
            if (watch.state.isLeased()) {
                Threads.log(Level.WARNING, "the grant of " + watch.subject + " was garbage collected while held, so it"
                        + " is renewed until the client closes; keep each grant, and close it", null);
            }
        }
    }
}
