package io.latchkey;

import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Consumer;
import java.util.function.Function;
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
     * The loss of one is the loss of the grant, but the client renews the others until the grant is closed.
     */
    public Grant lockAll(Collection<String> names, LockOptions options) throws InterruptedException {
        return locks.acquire(Locks.checkNames(names), options, Thread.currentThread()).await().receive();
    }

    /** Like {@link #lockAll}, but returns empty, with none of the locks, if one stays busy for {@code wait}. */
    public Optional<Grant> tryLockAll(Collection<String> names, LockOptions options, Duration wait)
            throws InterruptedException {
        return locks.tryAcquire(Locks.checkNames(names), options, Clock.nanos(Objects.requireNonNull(wait, "wait")),
                Thread.currentThread()).await().map(Grant::receive);
    }

    /** Like {@link #acquireAsync(String, LockOptions)}, for an exclusive lock. */
    public CompletableFuture<Grant> acquireAsync(String name, Duration ttl) {
        return acquireAsync(name, LockOptions.ttl(ttl));
    }

    /**
     * Like {@link #lock}, but the wait occupies no thread. Continuations run on threads that renew no lease.
     *
     * <p>If the application cancels or completes the future, as {@code orTimeout} does, the waiter leaves the queue and
     * a late grant is released. A timeout of {@code get}, or the end of a derived future, has no such effect. The
     * application must close a grant with which the future has completed. To give up after such a timeout, call
     * {@code cancel(false)} and then {@code thenAccept(Grant::close)} on the future.
     *
     * <p>The call does not detect that it waits for another grant of the caller. A client has at most 32 requests in
     * flight, not counting renewals and waiters. Further requests wait in the client for up to the request timeout.
     */
    public CompletableFuture<Grant> acquireAsync(String name, LockOptions options) {
        return acquireAllAsync(List.of(name), options);
    }

    /** Like {@link #tryLock}, with a future as in {@link #acquireAsync(String, LockOptions)}. */
    public CompletableFuture<Optional<Grant>> tryAcquireAsync(String name, LockOptions options, Duration wait) {
        return tryAcquireAllAsync(List.of(name), options, wait);
    }

    /** Like {@link #lockAll}, with a future as in {@link #acquireAsync(String, LockOptions)}. */
    public CompletableFuture<Grant> acquireAllAsync(Collection<String> names, LockOptions options) {
        return locks.acquireAsync(Locks.checkNames(names), options);
    }

    /** Like {@link #tryLockAll}, with a future as in {@link #acquireAsync(String, LockOptions)}. */
    public CompletableFuture<Optional<Grant>> tryAcquireAllAsync(Collection<String> names, LockOptions options,
            Duration wait) {
        return locks.tryAcquireAsync(Locks.checkNames(names), options,
                Clock.nanos(Objects.requireNonNull(wait, "wait")));
    }

    /** Like {@link #withLockAsync(String, LockOptions, Function)}, for an exclusive lock. */
    public <T> CompletableFuture<T> withLockAsync(String name, Duration ttl,
            Function<? super Grant, ? extends CompletionStage<T>> work) {
        return withLockAsync(name, LockOptions.ttl(ttl), work);
    }

    /**
     * Acquires a lock without blocking, calls {@code work} on another thread, and releases the lock when the work's
     * stage completes or the function throws. The future then gets the work's result. If the work succeeded but the
     * lock was lost or the client was closed, the future fails with {@link LockLostException}. If the work fails with
     * {@link UnavailableException}, the future fails with {@link NestedCallException}.
     *
     * <p>Cancelling or completing the future, as {@code orTimeout} does, ends the wait for the lock. Work that has
     * started continues, and keeps the lock until its stage completes.
     */
    public <T> CompletableFuture<T> withLockAsync(String name, LockOptions options,
            Function<? super Grant, ? extends CompletionStage<T>> work) {
        Objects.requireNonNull(work, "work");
        return AsyncScope.start(locks.acquire(Locks.checkNames(List.of(name)), options, null).future(), work);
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
     * @param value the text that observers see, such as this process's address. An empty text stands for HOST:PID
     * @param ttl how long the leadership outlives its last renewal
     * @throws InterruptedException if the calling thread is interrupted, after the task has been stopped
     * @throws LockLostException if the client is closed, and the leadership was lost before the task returned
     * @throws NestedCallException if the task has thrown {@link UnavailableException}
     * @throws LatchkeyException if the client is closed, or the server rejects the campaign
     */
    public <T, E extends Exception> T lead(String election, String value, Duration ttl, LeaderTask<T, E> task)
            throws E, InterruptedException {
        Objects.requireNonNull(task, "task");
        return new Election(sessions, locks, election).<T, E>lead(Json.checkText(value, "value"),
                LockOptions.positive(ttl, "ttl"), term -> {
                    term.interruptOnLoss();
                    return task.run(term);
                });
    }

    /**
     * Campaigns as {@link #lead} does, but in the background. It returns at once.
     *
     * <p>Without a callback, the client cannot see when the leader's work ends. So after {@link #close} the lease is
     * still renewed, and only {@link Candidate#close} and {@link Candidate#stepDown} resign.
     */
    public Candidate elect(String election, String value, Duration ttl) {
        return candidate(election, value, ttl, null);
    }

    /**
     * Like {@link #elect(String, String, Duration)}, with a callback.
     *
     * @param onChange alternately gets a term's fencing token and, after that term, an empty value. It runs on another
     *     thread, one call at a time, and may block, throw or use the candidate. The candidate resigns only after
     *     both calls of a term have returned, and renews its lease until then.
     */
    public Candidate elect(String election, String value, Duration ttl, Consumer<OptionalLong> onChange) {
        return candidate(election, value, ttl, Objects.requireNonNull(onChange, "onChange"));
    }

    /** Returns the leader of an election, if there is one. The result can be outdated when it arrives. */
    public Optional<Leader> leader(String election) throws InterruptedException {
        return new Election(sessions, locks, election).leader();
    }

    /**
     * Passes the current leader to an observer, and then each change, on the calling thread. A short term may be
     * skipped. The call retries while the cluster is unavailable, and ends only with an exception.
     *
     * @throws InterruptedException if the calling thread is interrupted
     * @throws LatchkeyException if the client is closed, or the server rejects the request
     */
    public void observeLeader(String election, Consumer<Optional<Leader>> observer) throws InterruptedException {
        new Election(sessions, locks, election).observe(Objects.requireNonNull(observer, "observer"));
    }

    /**
     * Fails the calls in progress, and tells every holder to stop, as after a loss. The reason is
     * {@link LockLostException.Reason#CLOSED}. The call works on an interrupted thread, and is idempotent.
     *
     * <p>The client renews every grant until it is released or the process ends. The renewals do not keep the JVM
     * alive.
     *
     * <p>The client sees the end of three kinds of work: the stage of {@code withLockAsync}, the task of {@code lead}
     * and the callbacks of {@code elect}. This call waits for them and their releases, unless the caller is itself
     * inside such a function, task or callback. It does not wait for one that has called {@code System.exit}, nor for
     * any other grant.
     *
     * <p>The call waits for releases for at most the request timeout, and first for each
     * {@link LockOptions#holdAtLeast} that exceeds 365 days.
     *
     * @throws LatchkeyException if some work has not ended after the longest TTL of the work that the call waits for.
     *     The client keeps renewing that lease, and releases it when the work ends.
     */
    @Override
    public void close() {
        sessions.close();
    }

    private Candidate candidate(String election, String value, Duration ttl, Consumer<OptionalLong> onChange) {
        return new Candidate(new Election(sessions, locks, election), Json.checkText(value, "value"),
                LockOptions.positive(ttl, "ttl"), onChange).start();
    }

    /** The settings of a client. */
    public static final class Builder {
        private final String endpoints;
        private SSLContext tls;
        private Callable<Credentials> credentials;
        private boolean rotates;
        private LatchkeyListener listener;
        private long timeout = 10 * Clock.SECOND;
        private long refresh = Transport.REFRESH;
        private boolean ordered;

        private Builder(String endpoints) {
            this.endpoints = endpoints;
        }

        /**
         * Uses TLS for all endpoints. Without this, https URLs use the JVM's default context. On a small machine, the
         * handshakes of a thousand waiters can delay renewals, so avoid the shortest TTLs there.
         */
        public Builder tls(SSLContext context) {
            tls = Objects.requireNonNull(context, "context");
            return this;
        }

        /** Logs in if the cluster has authentication enabled, and again whenever the token expires. */
        public Builder login(String user, String password) {
            Credentials fixed = new Credentials(user, password);
            credentials = () -> fixed;
            rotates = false;
            return this;
        }

        /**
         * Like {@link #login}, but asks a callback before each login, so that the password can change.
         *
         * <p>The callback may block, and must be thread-safe. It is interrupted after the request timeout. If it fails
         * or is slow, the last good credentials stand in. While the password is wrong, holders and waiters retry for as
         * long as their leases last.
         */
        public Builder credentials(Callable<Credentials> callback) {
            credentials = Objects.requireNonNull(callback, "callback");
            rotates = true;
            return this;
        }

        /** Sets the receiver of the client's events. */
        public Builder listener(LatchkeyListener receiver) {
            listener = Objects.requireNonNull(receiver, "receiver");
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

        /** Lets tests choose the order in which the client uses its endpoints. */
        Builder ordered() {
            ordered = true;
            return this;
        }

        /**
         * Returns the client. It connects on its first call.
         *
         * @throws IllegalArgumentException if an endpoint is malformed
         */
        public LatchkeyClient build() {
            Login login = credentials == null ? null : new Login(credentials, rotates, timeout);
            List<String> texts = Arrays.asList(endpoints.split(",", -1));
            if (!ordered) {
                // The clients of a fleet should neither start nor fail over at the same node.
                Collections.shuffle(texts);
            }
            List<Endpoint> parsed = texts.stream()
                    .map(text -> new Endpoint(Endpoint.parse(text, tls != null), tls, login)).toList();
            return new LatchkeyClient(new Transport(parsed, listener, timeout, refresh));
        }
    }
}
