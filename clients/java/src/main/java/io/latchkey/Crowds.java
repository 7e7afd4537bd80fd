package io.latchkey;

import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** The waiters of a client by their locks, in the order of their arrival. It is used on the loop. */
final class Crowds {
    /** A waiter is far back if this many earlier waiters of its client wait for the same locks. */
    static final int FRONT = 128;

    private final Map<List<String>, Set<Wait>> waiters = new HashMap<>();

    void join(List<String> names, Wait waiter) {
        waiters.computeIfAbsent(names, key -> new LinkedHashSet<>()).add(waiter);
    }

    void leave(List<String> names, Wait waiter) {
        Set<Wait> crowd = waiters.get(names);
        if (crowd != null && crowd.remove(waiter) && crowd.isEmpty()) {
            waiters.remove(names);
        }
    }

    boolean isFarBack(List<String> names, Wait waiter) {
        return waiters.get(names).stream().limit(FRONT).noneMatch(waiter::equals);
    }
}
