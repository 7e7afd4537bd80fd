package io.latchkey;

import java.util.Optional;

/**
 * A failed call. Unless it is a subclass, the server rejected the request, the client is closed, or a closing call has
 * given up its wait.
 */
public class LatchkeyException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    private final String code;

    LatchkeyException(String message) {
        this(message, null);
    }

    LatchkeyException(String message, String code) {
        super(message);
        this.code = code;
    }

    /**
     * Returns the server's {@code error_code}, such as "permission_denied". It is empty if the client detected the
     * failure itself, or if the response has no code.
     */
    public Optional<String> errorCode() {
        return Optional.ofNullable(code);
    }

    /** Returns an exception of the same kind whose message names a lock or an election. */
    LatchkeyException naming(String subject) {
        if (getMessage().contains(subject)) {
            return this;
        }
        LatchkeyException named = copy(getMessage() + " (" + subject + ")", code);
        if (getCause() != null) {
            named.initCause(getCause());
        }
        return named;
    }

    /** Each subclass that an acquire can throw overrides it. */
    LatchkeyException copy(String message, String errorCode) {
        return new LatchkeyException(message, errorCode);
    }

    static LatchkeyException cancelled() {
        return new LatchkeyException("the call was cancelled");
    }

    static LatchkeyException closed() {
        return new LatchkeyException("the client is closed");
    }
}
