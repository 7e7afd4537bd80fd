package io.latchkey;

import java.util.List;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * A Latchkey lock as a {@link Lock}. See {@link LatchkeyClient#newLock}.
 *
 * <p>It is reentrant per thread and instance. Unlike a local lock it can be lost: a reentrant call and the last
 * {@link #unlock} then throw {@link LockLostException}. If a thread ends while it holds the lock, the client
 * releases it.
 */
public final class FencedLock implements Lock {
    /** Updated before each release and after each acquire, for the memory ordering that Lock requires. */
    private static final AtomicLong ORDER = new AtomicLong();

    private final Locks locks;
    private final List<String> names;
    private final LockOptions options;
    private final ThreadLocal<Hold> holds = new ThreadLocal<>();

    private static final class Hold {
        final Grant grant;
        long count = 1;

        Hold(Grant grant) {
            this.grant = grant;
        }
    }

    FencedLock(Locks locks, List<String> names, LockOptions options) {
        this.locks = locks;
        this.names = names;
        this.options = options;
    }

    /**
     * Returns the calling thread's grant, for its fencing token and loss notice. Release it with {@link #unlock}.
     *
     * @throws IllegalMonitorStateException if the thread has not locked this instance
     */
    public Grant grant() {
        return hold().grant;
    }

    @Override
    public void lock() {
        boolean locked;
        do {
            locked = reenter() || enter(acquire(Clock.FOREVER).awaitUninterruptibly());
        } while (!locked);
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        boolean locked;
        do {
            locked = tryLock(Clock.FOREVER, TimeUnit.NANOSECONDS);
        } while (!locked);
    }

    @Override
    public boolean tryLock() {
        return reenter() || enter(acquire(0).awaitUninterruptibly());
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        long wait = Math.max(0, Math.min(unit.toNanos(time), Clock.FOREVER));
        return reenter() || enter(acquire(wait).await());
    }

    @Override
    public void unlock() {
        Hold hold = hold();
        if (--hold.count == 0) {
            holds.remove();
            ORDER.incrementAndGet();
            hold.grant.close();
        }
    }

    /** Always throws {@link UnsupportedOperationException}. */
    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("a Latchkey lock has no conditions");
    }

    private Hold hold() {
        Hold hold = holds.get();
        if (hold == null) {
            throw new IllegalMonitorStateException("this thread does not hold lock \"" + names.get(0) + "\"");
        }
        return hold;
    }

    private boolean reenter() {
        Hold hold = holds.get();
        if (hold != null) {
            hold.grant.check();
            hold.count++;
        }
        return hold != null;
    }

    private boolean enter(Optional<Grant> grant) {
        ORDER.incrementAndGet();
        grant.map(Hold::new).ifPresent(holds::set);
        return grant.isPresent();
    }

    private Call<Optional<Grant>> acquire(long wait) {
        Locks.Caller caller = Locks.Caller.current(true);
        LockOptions own = options.clientId == null ? options.clientId(locks.clientIdOf(caller.thread())) : options;
        return locks.tryAcquire(names, own, wait, caller);
    }
}
