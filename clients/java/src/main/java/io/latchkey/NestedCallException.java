package io.latchkey;

/**
 * The work of {@code withLockAsync} or {@code lead} has started, and failed with the {@link UnavailableException} that
 * is this exception's cause. A retry would repeat the work.
 */
public final class NestedCallException extends LatchkeyException {
    private static final long serialVersionUID = 1L;

    private NestedCallException(String subject, UnavailableException cause) {
        super("the work under " + subject + " has started, and failed: " + cause.getMessage());
        initCause(cause);
    }

    /** Wraps a failure of the work that its caller would take for a failure of the acquire. It may be null. */
    static Throwable disambiguate(Throwable failure, String subject) {
        return failure instanceof UnavailableException inner ? new NestedCallException(subject, inner) : failure;
    }
}
