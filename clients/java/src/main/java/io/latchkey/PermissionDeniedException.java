package io.latchkey;

/** The login failed, or the user lacks a permission. */
public final class PermissionDeniedException extends LatchkeyException {
    private static final long serialVersionUID = 1L;

    PermissionDeniedException(String message, String code) {
        super(message, code);
    }

    @Override
    LatchkeyException copy(String message, String errorCode) {
        return new PermissionDeniedException(message, errorCode);
    }
}
