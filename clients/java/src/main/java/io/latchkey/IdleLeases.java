package io.latchkey;

import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.Map;

/**
 * The idle sessions of docs/design/session-reuse.md. Nothing renews or closes them, so a dropped one expires. It is
 * used on the loop, and its times are in nanoseconds.
 */
final class IdleLeases {
    static final int MAX_LEASES = 16_384;
    static final int MAX_GROUPS = 256;

    /** Invariant: no deque is empty, and each starts with its most recently used lease. */
    private final Map<Group, Deque<Lease>> groups = new HashMap<>();
    private int size;

    private record Group(long requestedTtl, Span span) {
    }

    /** Removes and returns a lease for a lock, or null. */
    Lease take(String name, long requestedTtl, long now) {
        byte[] key = (name + "/").getBytes(StandardCharsets.UTF_8);
        for (var entries = groups.entrySet().iterator(); entries.hasNext();) {
            Map.Entry<Group, Deque<Lease>> entry = entries.next();
            if (entry.getKey().requestedTtl() != requestedTtl || !entry.getKey().span().contains(key)) {
                continue;
            }
            Lease lease = takeFresh(entry.getValue(), now);
            if (entry.getValue().isEmpty()) {
                entries.remove();
            }
            if (lease != null) {
                return lease;
            }
        }
        return null;
    }

    /** Keeps a lease, unless the pool is full. */
    void put(Lease lease, long now) {
        Group group = new Group(lease.requestedTtl(), lease.span());
        if (!hasRoom(group)) {
            dropStale(now);
        }
        if (hasRoom(group)) {
            groups.computeIfAbsent(group, unused -> new ArrayDeque<>()).addFirst(lease);
            size++;
        }
    }

    void clear() {
        groups.clear();
        size = 0;
    }

    private boolean hasRoom(Group group) {
        return size < MAX_LEASES && (groups.size() < MAX_GROUPS || groups.containsKey(group));
    }

    private Lease takeFresh(Deque<Lease> leases, long now) {
        while (!leases.isEmpty()) {
            Lease lease = leases.removeFirst();
            size--;
            if (isFresh(lease, now)) {
                return lease;
            }
        }
        return null;
    }

    private void dropStale(long now) {
        for (Deque<Lease> leases : groups.values()) {
            while (!leases.isEmpty() && !isFresh(leases.getLast(), now)) {
                leases.removeLast();
                size--;
            }
        }
        groups.values().removeIf(Deque::isEmpty);
    }

    /** The leader checkpoints a lease after half of its TTL, and a renewal then needs a write. */
    private static boolean isFresh(Lease lease, long now) {
        return now - lease.renewed() < lease.ttl() / 5 * 2;
    }
}
