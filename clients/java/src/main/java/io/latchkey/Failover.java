package io.latchkey;

import io.latchkey.Attempts.Attempt;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** Probes on behalf of all overdue calls of a client, and moves the client on evidence. It is used on the loop. */
final class Failover {
    /** The least time by which the old path must trail a probe. After a pause, all paths respond together. */
    private static final long GRACE = 100 * Clock.MILLISECOND;
    /** The overdue calls that are repeated if a balancer hides the bad path. */
    private static final int HIDDEN_REPEATS = 4;
    private static final int RESPONSES_PER_PROBE = 10;

    /** The calls that have a slot. */
    final Set<Retry> calls = new LinkedHashSet<>();
    final Set<Wait> waiters = new HashSet<>();

    private final Transport transport;
    private final Pacing pacing;
    /** The time of each target's last definite response. */
    private final Map<Integer, Long> responded = new HashMap<>();
    private int preferred;
    private int lastProbed;
    private long promptResponses;

    Failover(Transport transport) {
        this.transport = transport;
        pacing = transport.pacing;
    }

    /** Returns the target that gets first attempts. */
    int preferred() {
        return preferred;
    }

    /** Repeats one overdue call on another path. */
    void probe(long now) {
        for (Retry call : overdue(1, now)) {
            lastProbed = transport.after(call.count == 1 ? lastProbed : call.newest.target);
            if (lastProbed == call.newest.target) {
                lastProbed = transport.after(lastProbed);
            }
            call.repeat(lastProbed, false);
        }
    }

    /** Learns from a definite response. The future completes when the operation's next step can avoid a bad path. */
    CompletableFuture<Void> completed(Retry call, Attempt won, long now) {
        calls.remove(call);
        responded.put(won.target, now);
        long patience = pacing.patience(now);
        pacing.observe(now - won.started, won.patience, now);
        calls.forEach(other -> other.progressed(won, now));
        if (pacing.patience(now) < patience) {
            calls.forEach(Attempts::wake);
        }
        if (call.count == 1 && now - won.started < won.patience && ++promptResponses % RESPONSES_PER_PROBE == 0) {
            probe(now);
        }
        Attempt slow = call.oldestAt(preferred);
        if (slow != null && slow.started < won.started) {
            call.detach(slow);
            return compare(slow, won, Math.max(now - won.started, GRACE));
        }
        if (won.target == preferred && won != call.newest) {
            pacing.probeLost(now - won.started, now);
        }
        // An unavailable shard would fail only some of the target's calls.
        if (slow == null && call.preferred == preferred && !call.refused
                && responded.getOrDefault(preferred, -1L) < call.began) {
            move(won);
        }
        return CompletableFuture.completedFuture(null);
    }

    private CompletableFuture<Void> compare(Attempt slow, Attempt won, long grace) {
        CompletableFuture<Void> settled = slow.outcome.handle((response, failure) -> null);
        transport.schedule(Pacing.WARY_PATIENCE, () -> settled.complete(null));
        transport.schedule(grace, () -> {
            if (!slow.outcome.isDone() && slow.target == preferred) {
                pacing.moved(won.target == preferred, transport.now());
                move(won);
            }
            slow.cancel();
        });
        return settled;
    }

    private void move(Attempt won) {
        int old = preferred;
        preferred = won.target;
        lastProbed = preferred;
        transport.moved(old, won);
        List<Retry> stuck = old == preferred ? overdue(HIDDEN_REPEATS, transport.now())
                : calls.stream().filter(call -> call.unanswered() && call.newest.target == old).toList();
        stuck.forEach(call -> call.repeat(preferred, true));
        calls.forEach(Attempts::wake);
        waiters.forEach(Wait::follow);
    }

    /** Returns the best probes first. A call with many attempts probably needs an unavailable shard. */
    private List<Retry> overdue(int limit, long now) {
        return calls.stream().filter(call -> call.unanswered() && call.newest.started + pacing.patience(now) <= now)
                .sorted(Comparator.<Retry>comparingInt(call -> call.count).thenComparing(call -> -call.newest.started))
                .limit(limit).toList();
    }
}
