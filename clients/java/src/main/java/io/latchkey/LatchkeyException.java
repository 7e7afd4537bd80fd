package io.latchkey;

/** A failed call. Unless it is a subclass, the server rejected the request or the client is closed. */
public class LatchkeyException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    LatchkeyException(String message) {
        super(message);
    }

    static LatchkeyException closed() {
        return new LatchkeyException("the client is closed");
    }
}
