package io.latchkey;

/**
 * The work of a leader. See {@link LatchkeyClient#lead}.
 *
 * @param <T> the result
 * @param <E> the checked exception that the work can throw
 */
@FunctionalInterface
public interface LeaderTask<T, E extends Exception> {
    /** Works for one term. It must return promptly after an interrupt, or once {@code term} is no longer held. */
    T run(Grant term) throws E, InterruptedException;
}
