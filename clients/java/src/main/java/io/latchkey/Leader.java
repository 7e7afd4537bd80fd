package io.latchkey;

/** The leader of an election, at the time of the query. */
public final class Leader {
    private final String value;
    private final long token;

    Leader(String value, long token) {
        this.value = value;
        this.token = token;
    }

    /** Returns the value that the leader published, such as its address. */
    public String value() {
        return value;
    }

    /** Returns the fencing token of the leader's term. */
    public long token() {
        return token;
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof Leader leader && token == leader.token && value.equals(leader.value);
    }

    @Override
    public int hashCode() {
        return Long.hashCode(token);
    }

    @Override
    public String toString() {
        return value + " (token " + token + ")";
    }
}
