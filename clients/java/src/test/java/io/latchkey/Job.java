package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;

/** Work on a thread of its own. */
record Job<T>(Thread thread, FutureTask<T> task) {
    static <T> Job<T> start(Callable<T> work) {
        FutureTask<T> task = new FutureTask<>(work);
        Thread thread = new Thread(task);
        thread.setDaemon(true);
        thread.start();
        return new Job<>(thread, task);
    }

    T get() throws Exception {
        return task.get(Server.PATIENCE.toSeconds(), TimeUnit.SECONDS);
    }

    <E extends Throwable> E failure(Class<E> type) {
        return assertInstanceOf(type, assertThrows(ExecutionException.class, this::get).getCause());
    }
}
