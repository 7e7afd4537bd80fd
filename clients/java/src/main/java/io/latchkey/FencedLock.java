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
 * <p>It is reentrant per thread and instance. Unlike a local lock it can be lost. The thread's next attempt to lock
 * it then throws {@link LockLostException}, and a further one acquires it again. The last {@link #unlock} of the lost
 * hold throws too. If a thread ends without unlocking, the client logs a warning and keeps renewing the lock.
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
        boolean lossReported;
        /** An earlier hold that was lost and not unlocked, or null. An enclosing block may still unlock it. */
        Hold outer;

        Hold(Grant grant, Hold outer) {
            this.grant = grant;
            this.outer = outer;
            if (outer != null && outer.outer != null) { // a thread that never unlocks must not build a chain
                outer.count += outer.outer.count;
                outer.outer = null;
            }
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

    /**
     * Reports whether the calling thread has locked this instance, and has not lost it. It makes no request. After it
     * has returned false, the thread can acquire the lock again without an {@link #unlock} or an exception.
     */
    public boolean isHeldByCurrentThread() {
        Hold hold = holds.get();
        if (hold == null) {
            return false;
        }
        hold.lossReported = !hold.grant.isHeld();
        return !hold.lossReported;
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
            if (hold.outer == null) {
                holds.remove();
            } else {
                holds.set(hold.outer);
            }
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
        if (hold == null) {
            return false;
        }
        if (hold.lossReported) {
            hold.grant.revokeLost();
            return false;
        }
        if (!isHeldByCurrentThread()) {
            hold.grant.check();
        }
        hold.count++;
        return true;
    }

    private boolean enter(Optional<Grant> grant) {
        ORDER.incrementAndGet();
        grant.ifPresent(granted -> holds.set(new Hold(granted.receive(Thread.currentThread()), holds.get())));
        return grant.isPresent();
    }

    private Call<Optional<Grant>> acquire(long wait) {
        Thread caller = Thread.currentThread();
        LockOptions own = options.clientId == null ? options.clientId(locks.clientIdOf(caller)) : options;
        return locks.tryAcquire(names, own, wait, caller);
    }
}
