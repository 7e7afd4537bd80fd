package io.latchkey;

import io.latchkey.Nesting.Identity;
import java.util.List;

/**
 * One call that acquires locks or campaigns.
 *
 * @param subject names the locks or the election in messages
 * @param candidate the value of an election's candidate, or null for locks
 * @param caller null for an asynchronous call
 */
record Order(List<String> names, String subject, LockOptions options, String candidate, Thread caller, long started,
        long deadline) {
    Identity identity() {
        return new Identity(caller, options.clientId);
    }

    /** A late copy of any other acquire could start a minimum hold, or leave a second queue entry. */
    boolean canReuseSession() {
        return names.size() == 1 && candidate == null && options.bounds.least() == 0;
    }
}
