package io.latchkey;

/** A holder of a lock, at the time of the query. */
public final class Holder {
    private final String clientId;
    private final long token;
    private final String metadata;

    Holder(String clientId, long token, String metadata) {
        this.clientId = clientId;
        this.token = token;
        this.metadata = metadata;
    }

    /** Returns the holder's client ID. It is empty for users of etcd's recipes. */
    public String clientId() {
        return clientId;
    }

    /** Returns the holder's fencing token. */
    public long token() {
        return token;
    }

    /** Returns the text of {@link LockOptions#metadata}, which may be empty. */
    public String metadata() {
        return metadata;
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof Holder holder && token == holder.token && clientId.equals(holder.clientId)
                && metadata.equals(holder.metadata);
    }

    @Override
    public int hashCode() {
        return Long.hashCode(token);
    }

    @Override
    public String toString() {
        return clientId + " (token " + token + ")";
    }
}
