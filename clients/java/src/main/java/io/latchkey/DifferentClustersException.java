package io.latchkey;

/** The client's endpoints belong to different clusters, each of which could grant the same lock. */
public final class DifferentClustersException extends LatchkeyException {
    private static final long serialVersionUID = 1L;

    DifferentClustersException(String message) {
        super(message);
    }

    @Override
    LatchkeyException copy(String message, String errorCode) {
        return new DifferentClustersException(message);
    }
}
