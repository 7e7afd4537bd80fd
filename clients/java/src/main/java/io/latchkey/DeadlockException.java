package io.latchkey;

/** Clients wait for each other, or a thread waits for itself. Release your locks and start again. */
public final class DeadlockException extends LatchkeyException {
    private static final long serialVersionUID = 1L;

    DeadlockException(String message, String code) {
        super(message, code);
    }

    @Override
    LatchkeyException copy(String message, String errorCode) {
        return new DeadlockException(message, errorCode);
    }
}
