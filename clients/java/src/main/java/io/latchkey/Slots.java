package io.latchkey;

import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.Set;

/** A FIFO semaphore on the loop, for requests that keep waiting for their earlier attempts while they are queued. */
final class Slots {
    private static final int COUNT = 32;

    private final Set<Attempts> holders = new HashSet<>();
    /** Invariant: it is empty unless all slots are taken. */
    private final Set<Attempts> queue = new LinkedHashSet<>();

    /** Reports whether the request has a slot. If not, it is queued, and woken when it gets one. */
    boolean take(Attempts request) {
        if (holders.size() < COUNT) {
            holders.add(request);
        } else if (!holders.contains(request)) {
            queue.add(request);
        }
        return holders.contains(request);
    }

    /** Gives up the request's slot or queue position, if it has one. */
    void release(Attempts request) {
        queue.remove(request);
        if (holders.remove(request) && !queue.isEmpty()) {
            Attempts next = queue.iterator().next();
            queue.remove(next);
            holders.add(next);
            next.wake();
        }
    }
}
