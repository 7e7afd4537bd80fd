package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.lang.System.Logger.Level;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Function;

/** An election on the keys of etcd's concurrency.Election: the oldest key under NAME/ leads. */
final class Election {
    private static final long CAMPAIGN_PAUSE = 250 * Clock.MILLISECOND;
    private static final long MAX_CAMPAIGN_PAUSE = Clock.SECOND;

    final Transport transport;
    final Sessions sessions;
    final String name;
    /** Names the election in messages. */
    final String subject;

    private final Locks locks;

    Election(Sessions sessions, Locks locks, String name) {
        transport = sessions.transport;
        this.locks = locks;
        this.sessions = sessions;
        this.name = Json.checkName(name, "election");
        subject = "leadership of \"" + name + "\"";
    }

    /** Runs the task as a block in each term, until it ends by itself. Nothing interrupts it. */
    <T, E extends Exception> T lead(String value, long ttl, LeaderTask<T, E> task) throws E, InterruptedException {
        while (true) {
            Term<T, E> term = win(value, ttl, grant -> new Term<>(grant, Block.enter(grant), task));
            if (term.run("latchkey-leader-" + name)) {
                return term.result();
            }
            if (sessions.closing.fired()) {
                throw term.loss().orElseGet(LatchkeyException::closed).naming(subject);
            }
            pause();
        }
    }

    /** Campaigns until {@code receive} has accepted a term's grant, and returns its result. */
    <T> T win(String value, long ttl, Function<Grant, T> receive) throws InterruptedException {
        long backoff = CAMPAIGN_PAUSE;
        while (true) {
            long pause = CAMPAIGN_PAUSE;
            try {
                return receive.apply(locks.campaign(name, subject, value, ttl).await());
            } catch (LatchkeyException failure) {
                if (failure instanceof DifferentClustersException) { // a restore can mix two clusters for a while
                    backoff = Math.min(2 * backoff, MAX_CAMPAIGN_PAUSE);
                    pause = backoff;
                } else if (!transport.isTransient(failure)) {
                    throw failure.naming(subject);
                }
                Threads.log(Level.WARNING, "campaigning again for \"" + name + "\": " + failure.getMessage(), null);
            }
            pause(pause);
        }
    }

    /** Waits between two campaigns, and throws if the client is closed. */
    void pause() throws InterruptedException {
        pause(CAMPAIGN_PAUSE);
    }

    private void pause(long least) throws InterruptedException {
        checkOpen();
        TimeUnit.NANOSECONDS.sleep(Pacing.later(least));
    }

    void checkOpen() {
        if (sessions.closing.fired()) {
            throw LatchkeyException.closed().naming(subject);
        }
    }

    Optional<Leader> leader() throws InterruptedException {
        try {
            return leaderOf(readOldest(true));
        } catch (LatchkeyException e) {
            throw e.naming(subject);
        }
    }

    void observe(Consumer<Optional<Leader>> observer) throws InterruptedException {
        Optional<Leader> reported = Optional.empty();
        boolean first = true;
        try (Changes changes = new Changes(transport, sessions.closing)) {
            while (true) {
                JsonNode read;
                try {
                    read = readOldest(first);
                } catch (LatchkeyException e) {
                    if (!transport.isTransient(e)) {
                        throw e;
                    }
                    Threads.log(Level.WARNING, "cannot observe \"" + name + "\": " + e.getMessage(), null);
                    TimeUnit.NANOSECONDS.sleep(Pacing.later(CAMPAIGN_PAUSE));
                    continue;
                }
                Optional<Leader> current = leaderOf(read);
                if (first || !current.equals(reported)) {
                    observer.accept(current);
                }
                first = false;
                reported = current;
                changes.await(current.isPresent() ? keyOf(read.at("/kvs/0")) : candidates(), read);
            }
        } catch (LatchkeyException e) {
            throw e.naming(subject);
        }
    }

    private JsonNode readOldest(boolean first) throws InterruptedException {
        ObjectNode oldest = candidates().put("sort_target", "CREATE").put("sort_order", "ASCEND").put("limit", 1);
        Request range = Request.range(oldest);
        return transport.call(first ? range : range.asStep(), sessions.closing).require();
    }

    private ObjectNode candidates() {
        return Json.object().put("key", Json.encode(name + "/")).put("range_end", Json.encode(name + "0"));
    }

    private static ObjectNode keyOf(JsonNode keyValue) {
        return Json.object().put("key", keyValue.path("key").asText());
    }

    private static Optional<Leader> leaderOf(JsonNode read) {
        long token = read.at("/kvs/0/create_revision").asLong();
        return token == 0 ? Optional.empty() : Optional.of(new Leader(Json.decode(read.at("/kvs/0/value")), token));
    }
}
