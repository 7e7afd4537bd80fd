package io.latchkey;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;

/** The future of an {@link Acquisition} (the root), or one derived from it. It tracks the demand for the result. */
class AcquireFuture<T> extends CompletableFuture<T> {
    private final Acquisition<?> acquisition;
    private final boolean root;

    // The acquisition's monitor guards the fields below.
    private final List<AcquireFuture<?>> derived = new ArrayList<>();
    /** The stages that are to get the result, while none has started and nobody else can have seen it. */
    private final List<AcquireFuture<?>> receivers = new ArrayList<>();
    /** The number of dependents that the client itself has added. */
    private int internal;
    private int readers;
    private boolean givenUp;
    private boolean completedEarly;
    /** Whether the stage exists for its side effect, and so must run although nobody waits for it. */
    private boolean sideEffect;

    /** Only for {@link AcquireFutures} and the subclass that it defines. */
    AcquireFuture(Acquisition<?> acquisition, boolean root) {
        this.acquisition = acquisition;
        this.root = root;
    }

    @Override
    public T get() throws InterruptedException, ExecutionException {
        enter();
        try {
            return super.get();
        } catch (InterruptedException e) {
            return afterWait(e);
        }
    }

    @Override
    public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        Objects.requireNonNull(unit, "unit");
        enter();
        try {
            return super.get(timeout, unit);
        } catch (InterruptedException e) {
            return afterWait(e);
        } catch (TimeoutException e) {
            return afterWait(e);
        }
    }

    @Override
    public T join() {
        enter();
        return super.join();
    }

    @Override
    public T getNow(T absent) {
        return isDone() ? super.getNow(absent) : absent;
    }

    @Override
    public boolean isDone() {
        enter();
        return leave(false);
    }

    @Override
    public boolean cancel(boolean interrupt) {
        return completeEarly(() -> super.cancel(interrupt));
    }

    @Override
    public boolean complete(T value) {
        return completeEarly(() -> super.complete(value));
    }

    @Override
    public boolean completeExceptionally(Throwable failure) {
        Objects.requireNonNull(failure, "failure");
        return completeEarly(() -> super.completeExceptionally(failure));
    }

    @Override
    public CompletableFuture<T> orTimeout(long timeout, TimeUnit unit) {
        return onTimeout(unit.toNanos(timeout), () -> completeExceptionally(new TimeoutException()));
    }

    @Override
    public CompletableFuture<T> completeOnTimeout(T value, long timeout, TimeUnit unit) {
        return onTimeout(unit.toNanos(timeout), () -> complete(value));
    }

    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
        AcquireFuture<U> next = AcquireFutures.create(acquisition, false);
        synchronized (acquisition) {
            if (acquisition.finished()) {
                receivers.clear();
                return new CompletableFuture<>();
            }
            derived.add(next);
        }
        acquisition.review();
        return next;
    }

    @Override
    public <U> CompletableFuture<U> thenApply(Function<? super T, ? extends U> function) {
        return gated(gate -> super.thenApply(gate.andThen(function)));
    }

    @Override
    public <U> CompletableFuture<U> thenApplyAsync(Function<? super T, ? extends U> function) {
        return gated(gate -> super.thenApplyAsync(gate.andThen(function)));
    }

    @Override
    public <U> CompletableFuture<U> thenApplyAsync(Function<? super T, ? extends U> function, Executor executor) {
        return gated(gate -> super.thenApplyAsync(gate.andThen(function), executor));
    }

    @Override
    public <U> CompletableFuture<U> thenCompose(Function<? super T, ? extends CompletionStage<U>> function) {
        return gated(gate -> super.thenCompose(gate.andThen(function)));
    }

    @Override
    public <U> CompletableFuture<U> thenComposeAsync(Function<? super T, ? extends CompletionStage<U>> function) {
        return gated(gate -> super.thenComposeAsync(gate.andThen(function)));
    }

    @Override
    public <U> CompletableFuture<U> thenComposeAsync(Function<? super T, ? extends CompletionStage<U>> function,
            Executor executor) {
        return gated(gate -> super.thenComposeAsync(gate.andThen(function), executor));
    }

    @Override
    public CompletableFuture<Void> thenAccept(Consumer<? super T> action) {
        return asAction(gated(gate -> super.thenAccept(after(gate, action))));
    }

    @Override
    public CompletableFuture<Void> thenAcceptAsync(Consumer<? super T> action) {
        return asAction(gated(gate -> super.thenAcceptAsync(after(gate, action))));
    }

    @Override
    public CompletableFuture<Void> thenAcceptAsync(Consumer<? super T> action, Executor executor) {
        return asAction(gated(gate -> super.thenAcceptAsync(after(gate, action), executor)));
    }

    @Override
    public CompletableFuture<Void> thenRun(Runnable action) {
        return asAction(super.thenRun(action));
    }

    @Override
    public CompletableFuture<Void> thenRunAsync(Runnable action) {
        return asAction(super.thenRunAsync(action));
    }

    @Override
    public CompletableFuture<Void> thenRunAsync(Runnable action, Executor executor) {
        return asAction(super.thenRunAsync(action, executor));
    }

    /** Reports whether a thread or a continuation would receive the result. The caller holds the monitor. */
    boolean wanted() {
        Queue<AcquireFuture<?>> open = new ArrayDeque<>(List.of(this));
        while (!open.isEmpty()) {
            if (open.remove().visit(open)) {
                return true;
            }
        }
        return false;
    }

    /** Prepares for the result. The caller holds the monitor. */
    void noteReceivers() {
        if (!isRead()) {
            derived.stream().filter(stage -> !stage.settled()).forEach(receivers::add);
        }
    }

    /** Like isDone, but it does not count as demand. */
    boolean settled() {
        return super.isDone();
    }

    /** Completes the future for the client. The failure is null after a success. */
    boolean settle(T value, Throwable failure) {
        return failure == null ? super.complete(value) : super.completeExceptionally(failure);
    }

    /** Adds a continuation that does not count as demand. */
    void afterCompletion(Runnable task) {
        synchronized (acquisition) {
            internal++;
        }
        completedFuture(this).thenCompose(self -> self).whenComplete((value, failure) -> task.run());
    }

    private boolean visit(Queue<AcquireFuture<?>> open) {
        if (completedEarly || super.isDone()) {
            return false;
        }
        open.addAll(derived);
        return isRead() || sideEffect || !root && !givenUp && derived.isEmpty();
    }

    /** Reports whether a thread waits, or an untracked future such as that of allOf. */
    private boolean isRead() {
        return readers > 0 || getNumberOfDependents() > derived.size() + internal;
    }

    /** Adds a stage whose function first calls a gate. An executor can reject it, or start it too late. */
    private <U> CompletableFuture<U> gated(Function<UnaryOperator<T>, CompletableFuture<U>> add) {
        CompletableFuture<U> stage = add.apply(this::pass);
        if (root && stage instanceof AcquireFuture<U> tracked) {
            tracked.afterCompletion(() -> {
                synchronized (acquisition) {
                    if (receivers.remove(tracked) && receivers.isEmpty()) {
                        acquisition.takeBack();
                    }
                }
                acquisition.review();
            });
        }
        return stage;
    }

    private T pass(T value) {
        synchronized (acquisition) {
            if (!receivers.isEmpty()) {
                receivers.clear();
                acquisition.takeBackIfLost();
            }
        }
        acquisition.review();
        return super.getNow(value); // throws if the grant was taken back
    }

    private static <T> Consumer<T> after(UnaryOperator<T> gate, Consumer<? super T> action) {
        Objects.requireNonNull(action, "action");
        return value -> action.accept(gate.apply(value));
    }

    /** Adds a reader. It needs to leave only while the future is incomplete. */
    private void enter() {
        synchronized (acquisition) {
            readers++;
            receivers.clear();
        }
        acquisition.review();
    }

    /** Removes a reader, and reports whether the future is complete. */
    private boolean leave(boolean givingUp) {
        boolean completing;
        synchronized (acquisition) {
            readers--;
            givenUp |= givingUp;
            completing = root && acquisition.finished();
            if (givingUp) {
                acquisition.giveUp();
            }
        }
        while (completing && !super.isDone()) { // the grant may be on its way to this reader alone
            Thread.yield();
        }
        acquisition.review();
        return super.isDone();
    }

    /** Throws the exception that ended a wait, unless the result has arrived since. */
    private <E extends Exception> T afterWait(E cause) throws E, InterruptedException, ExecutionException {
        if (!leave(true)) {
            throw cause;
        }
        if (cause instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        return super.get();
    }

    /** Tells the acquisition before the continuations run, because they may block. */
    private boolean completeEarly(Supplier<Boolean> completion) {
        synchronized (acquisition) {
            if (root) {
                acquisition.stop();
            } else if (!super.isDone()) {
                acquisition.giveUp();
                completedEarly = true;
            }
        }
        if (!root) {
            acquisition.review();
        }
        return completion.get();
    }

    /** The JDK's own timeout would count as demand, and would run all continuations of the JVM on one thread. */
    private CompletableFuture<T> onTimeout(long delay, Runnable timeout) {
        Future<?> timer = Threads.onTimer(delay, () -> Threads.RESULTS.execute(() -> {
            if (!root || !acquisition.defer(timeout)) {
                timeout.run();
            }
        }));
        afterCompletion(() -> timer.cancel(false));
        return this;
    }

    private CompletableFuture<Void> asAction(CompletableFuture<Void> stage) {
        if (stage instanceof AcquireFuture<Void> tracked) {
            synchronized (acquisition) {
                tracked.sideEffect = true;
            }
        }
        return stage;
    }
}
