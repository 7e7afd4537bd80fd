package io.latchkey;

/** A user name and password. See {@link LatchkeyClient.Builder#credentials}. */
public record Credentials(String user, String password) {
    /** Throws IllegalArgumentException if the user name is empty. */
    public Credentials {
        Json.checkName(user, "user");
        Json.checkText(password, "password");
    }

    /** Omits the password. */
    @Override
    public String toString() {
        return "Credentials[user=" + user + "]";
    }
}
