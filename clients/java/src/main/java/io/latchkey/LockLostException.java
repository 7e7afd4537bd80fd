package io.latchkey;

/**
 * A lock or queue entry was force-released, its lease may have expired, it reached its longest hold, or its client was
 * closed.
 */
public final class LockLostException extends LatchkeyException {
    private static final long serialVersionUID = 1L;

    private final Reason reason;

    /** The cause of a loss. */
    public enum Reason {
        /** The lease was not renewed in time, or it was revoked. */
        EXPIRED,
        /** The queue entry was force-released or deleted. */
        TAKEN,
        /** {@link LockOptions#holdAtMost} elapsed. */
        HOLD_LIMIT,
        /** This process gave up the lock, for example by closing the grant or stepping down. */
        RELEASED,
        /** The client was closed, which tells every holder to stop. */
        CLOSED
    }

    LockLostException(String message, String code, Reason reason) {
        super(message, code);
        this.reason = reason;
    }

    /** Returns the cause of the loss. */
    public Reason reason() {
        return reason;
    }

    /** Reports whether the cause is {@link LockOptions#holdAtMost}. */
    public boolean holdLimitReached() {
        return reason == Reason.HOLD_LIMIT;
    }

    /** Returns a new exception, because try-with-resources cannot add one to itself as suppressed. */
    static LockLostException from(LatchkeyException cause) {
        return new LockLostException(cause.getMessage(), cause.errorCode().orElse(null),
                cause instanceof LockLostException lost ? lost.reason : Reason.RELEASED);
    }

    @Override
    LatchkeyException copy(String message, String errorCode) {
        return new LockLostException(message, errorCode, reason);
    }
}
