package io.latchkey;

/**
 * The work of {@code withLockAsync} or {@code lead} has started, and failed with this exception's cause, which is an
 * {@link UnavailableException} or a {@link DifferentClustersException}. A retry would repeat the work.
 */
public final class NestedCallException extends LatchkeyException {
    private static final long serialVersionUID = 1L;

    private NestedCallException(String subject, Throwable cause) {
        super("the work under " + subject + " has started, and failed: " + cause.getMessage());
        initCause(cause);
    }

    /** Wraps a failure of the work that its caller would take for a failure of the acquire. It may be null. */
    static Throwable disambiguate(Throwable failure, String subject) {
        boolean notRun = failure instanceof UnavailableException || failure instanceof DifferentClustersException;
        return notRun ? new NestedCallException(subject, failure) : failure;
    }
}
