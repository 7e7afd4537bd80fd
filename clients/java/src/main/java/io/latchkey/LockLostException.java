package io.latchkey;

/**
 * A lock or queue entry was force-released, its lease may have expired, it reached its longest hold, or its client was
 * closed.
 */
public final class LockLostException extends LatchkeyException {
    private static final long serialVersionUID = 1L;

    private final boolean holdLimit;

    LockLostException(String message, String code, boolean holdLimit) {
        super(message, code);
        this.holdLimit = holdLimit;
    }

    /** Reports whether the cause is {@link LockOptions#holdAtMost}. */
    public boolean holdLimitReached() {
        return holdLimit;
    }

    /** Returns a new exception, because try-with-resources cannot add one to itself as suppressed. */
    static LockLostException from(LatchkeyException cause) {
        return new LockLostException(cause.getMessage(), cause.errorCode().orElse(null),
                cause instanceof LockLostException lost && lost.holdLimit);
    }
}
