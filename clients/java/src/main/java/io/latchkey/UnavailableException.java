package io.latchkey;

/** No endpoint completed a request in time. The call can be retried. */
public final class UnavailableException extends LatchkeyException {
    private static final long serialVersionUID = 1L;

    UnavailableException(String message, String code) {
        super(message, code);
    }

    @Override
    LatchkeyException copy(String message, String errorCode) {
        return new UnavailableException(message, errorCode);
    }
}
