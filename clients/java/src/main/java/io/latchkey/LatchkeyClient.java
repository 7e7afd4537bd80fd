package io.latchkey;

import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;

/**
 * Acquires locks and runs elections on one Latchkey cluster. It is thread-safe; share one instance.
 *
 * <pre>{@code
 * try (Grant grant = client.lock("ledger", Duration.ofSeconds(10))) {
 *     write(grant.token());
 * }
 * }</pre>
 *
 * <p>Calls fail with an unchecked {@link LatchkeyException}. An acquire that fails or is interrupted leaves the queue.
 */
public final class LatchkeyClient implements AutoCloseable {
    private final Transport transport;
    private final Sessions sessions;
    private final Locks locks;

    private LatchkeyClient(Transport transport) {
        this.transport = transport;
        sessions = new Sessions(transport);
        locks = new Locks(transport, sessions);
    }

    /** Returns a client with default settings. See {@link #builder}. */
    public static LatchkeyClient create(String endpoints) {
        return builder(endpoints).build();
    }

    /**
     * Starts to configure a client.
     *
     * @param endpoints HOST:PORT or a URL for each node, separated by commas
     */
    public static Builder builder(String endpoints) {
        return new Builder(Objects.requireNonNull(endpoints, "endpoints"));
    }

    /** Waits for an exclusive lock that outlives its last renewal by {@code ttl}. It is not reentrant. */
    public Grant lock(String name, Duration ttl) throws InterruptedException {
        return lock(name, LockOptions.ttl(ttl));
    }

    /** Waits for a lock. It is not reentrant. */
    public Grant lock(String name, LockOptions options) throws InterruptedException {
        return lockAll(List.of(name), options);
    }

    /** Waits for a lock for at most {@code wait}, and returns empty if it stays busy. Zero tries once. */
    public Optional<Grant> tryLock(String name, LockOptions options, Duration wait) throws InterruptedException {
        return tryLockAll(List.of(name), options, wait);
    }

    /**
     * Waits for up to 64 locks. They are taken in the order of their names, so two such calls cannot deadlock.
     * The loss of one is the loss of the grant.
     */
    public Grant lockAll(Collection<String> names, LockOptions options) throws InterruptedException {
        Optional<Grant> grant;
        do {
            grant = tryLockAll(names, options, Duration.ofNanos(Clock.FOREVER));
        } while (grant.isEmpty());
        return grant.get();
    }

    /** Like {@link #lockAll}, but returns empty, with none of the locks, if one stays busy for {@code wait}. */
    public Optional<Grant> tryLockAll(Collection<String> names, LockOptions options, Duration wait)
            throws InterruptedException {
        return locks.acquire(Locks.checkNames(names), Objects.requireNonNull(options, "options"),
                Clock.nanos(Objects.requireNonNull(wait, "wait")), Thread.currentThread(), false);
    }

    /** Returns a reentrant {@link java.util.concurrent.locks.Lock} for a name. It makes no request. */
    public FencedLock newLock(String name, LockOptions options) {
        return new FencedLock(locks, Locks.checkNames(List.of(name)), Objects.requireNonNull(options, "options"));
    }

    /** Returns the holders of a lock, oldest first. The result can be outdated when it arrives. */
    public List<Holder> holders(String name) throws InterruptedException {
        return locks.holders(Json.checkName(name, "name"));
    }

    /**
     * Campaigns in an election, and runs a task on a new thread while this process leads.
     *
     * <p>Before the lease can end, the task's grant is lost and its thread is interrupted. The call waits for the task
     * to return, resigns, and campaigns again. It also retries while the cluster is unavailable. If the task returns
     * or throws while it still leads, the call resigns and passes on the result.
     *
     * @param value the text that observers see, such as this process's address
     * @param ttl how long the leadership outlives its last renewal
     * @throws InterruptedException if the calling thread is interrupted, after the task has been stopped
     * @throws LatchkeyException if the client is closed, or the server rejects the campaign
     */
    public <T, E extends Exception> T lead(String election, String value, Duration ttl, LeaderTask<T, E> task)
            throws E, InterruptedException {
        return new Election(transport, sessions, election).lead(
                Json.checkText(value, "value"), LockOptions.positive(ttl, "ttl"), Objects.requireNonNull(task, "task"));
    }

    /** Returns the leader of an election, if there is one. The result can be outdated when it arrives. */
    public Optional<Leader> leader(String election) throws InterruptedException {
        return new Election(transport, sessions, election).leader();
    }

    /**
     * Passes the current leader to an observer, and then each change, on the calling thread. A short term may be
     * skipped. The call retries while the cluster is unavailable, and ends only with an exception.
     *
     * @throws InterruptedException if the calling thread is interrupted
     * @throws LatchkeyException if the client is closed, or the server rejects the request
     */
    public void observeLeader(String election, Consumer<Optional<Leader>> observer) throws InterruptedException {
        new Election(transport, sessions, election).observe(Objects.requireNonNull(observer, "observer"));
    }

    /**
     * Fails the calls in progress, stops the leaders' tasks and releases all locks. Their holders see a loss.
     * It takes at most the request timeout, works on an interrupted thread, and is idempotent.
     */
    @Override
    public void close() {
        sessions.close();
        transport.close();
    }

    /** The settings of a client. */
    public static final class Builder {
        private final String endpoints;
        private SSLContext tls;
        private Request login;
        private long timeout = 10 * Clock.SECOND;
        private long refresh = Transport.REFRESH;

        private Builder(String endpoints) {
            this.endpoints = endpoints;
        }

        /** Uses TLS for all endpoints. Without this, https URLs use the JVM's default context. */
        public Builder tls(SSLContext context) {
            tls = Objects.requireNonNull(context, "context");
            return this;
        }

        /** Logs in if the cluster has authentication enabled, and again whenever the token expires. */
        public Builder login(String user, String password) {
            login = Request.login(Json.checkName(user, "user"), Json.checkText(password, "password"));
            return this;
        }

        /** Sets how long a request is retried before {@link UnavailableException}. The default is 10 seconds. */
        public Builder requestTimeout(Duration duration) {
            timeout = LockOptions.positive(duration, "requestTimeout");
            return this;
        }

        /** Lets tests replace a waiter's attempts more often. */
        Builder refresh(long nanos) {
            refresh = nanos;
            return this;
        }

        /**
         * Returns the client. It connects on its first call.
         *
         * @throws IllegalArgumentException if an endpoint is malformed
         */
        public LatchkeyClient build() {
            List<String> urls =
                    Arrays.stream(endpoints.split(",", -1)).map(text -> Endpoint.parse(text, tls != null)).toList();
            return new LatchkeyClient(new Transport(urls, tls, login, timeout, refresh));
        }
    }
}
