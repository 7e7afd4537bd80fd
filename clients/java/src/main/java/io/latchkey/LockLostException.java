package io.latchkey;

/** A lock or queue entry was force-released, its lease may have expired, or its client was closed. */
public final class LockLostException extends LatchkeyException {
    private static final long serialVersionUID = 1L;

    LockLostException(String message) {
        super(message);
    }
}
