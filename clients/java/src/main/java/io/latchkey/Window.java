package io.latchkey;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.TreeSet;

/**
 * Limits the calls in flight. It is used on the loop.
 *
 * <p>Only an attempt can tell whether a call's shard is available. The window therefore widens if its calls stall, and
 * then a queued call evicts a stalled one. The oldest calls stay, or a slow server could never respond.
 */
final class Window {
    static final int NARROW = 32;
    static final int WIDE = 128;

    private final Transport transport;
    /** Oldest first. */
    private final List<Slot> active = new ArrayList<>();
    private final TreeSet<Slot> queue = new TreeSet<>(Comparator.<Slot>comparingInt(slot -> slot.evictions)
            .thenComparing(slot -> slot.rank).thenComparingLong(slot -> slot.arrival));
    private long arrivals;
    private long checkAt = Long.MAX_VALUE;

    /** The order of queued calls. An initial call begins an operation, and a step continues it. */
    enum Rank { RELEASE, STEP, INITIAL }

    enum State { OUTSIDE, QUEUED, ADMITTED, EVICTED }

    /** One call's claim on the window. */
    final class Slot {
        State state = State.OUTSIDE;
        int evictions;
        /** A call has stalled if it is still in flight one patience after this time. */
        long since;
        private final Rank rank;
        private final Runnable onChange;
        private long arrival;

        Slot(Rank rank, Runnable onChange) {
            this.rank = rank;
            this.onChange = onChange;
        }

        void enter() {
            state = State.QUEUED;
            arrival = ++arrivals;
            queue.add(this);
            admit();
        }

        void leave() {
            state = State.OUTSIDE;
            if (!queue.remove(this) && active.remove(this) && !queue.isEmpty()) {
                transport.execute(Window.this::admit); // after the operation has queued its next step
            }
        }
    }

    Window(Transport transport) {
        this.transport = transport;
    }

    private void admit() {
        long now = transport.now();
        while (!queue.isEmpty() && (active.size() < NARROW || makeRoom(now))) {
            Slot slot = queue.pollFirst();
            active.add(slot);
            slot.since = now;
            slot.state = State.ADMITTED;
            slot.onChange.run();
        }
    }

    private boolean makeRoom(long now) {
        Slot slow = active.size() < WIDE ? active.get(NARROW / 2)
                : active.stream().skip(NARROW).min(Comparator.comparingLong(slot -> slot.since)).orElseThrow();
        long stalled = slow.since + transport.pacing.patience(now);
        if (stalled <= now && active.size() == WIDE) {
            active.remove(slow);
            slow.evictions++;
            slow.state = State.EVICTED;
            slow.onChange.run();
        } else if (stalled > now && (stalled < checkAt || checkAt <= now)) {
            checkAt = stalled;
            transport.schedule(stalled - now, this::admit);
        }
        return stalled <= now;
    }
}
