package io.latchkey;

import static io.latchkey.Server.eventually;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.stream.Stream;

/** Collects the JVM's log messages until it is closed. */
final class Logs extends Handler implements AutoCloseable {
    private final List<String> lines = new CopyOnWriteArrayList<>();

    Logs() {
        Logger.getLogger("").addHandler(this);
    }

    /** Counts the messages that contain all the parts in their level, text or exception. */
    long count(String... parts) {
        return lines.stream().filter(line -> Stream.of(parts).allMatch(line::contains)).count();
    }

    void await(String... parts) throws Exception {
        eventually(() -> count(parts) > 0);
    }

    @Override
    public void publish(LogRecord entry) {
        lines.add(entry.getLevel() + " " + entry.getMessage() + " " + entry.getThrown());
    }

    @Override
    public void flush() {
    }

    @Override
    public void close() {
        Logger.getLogger("").removeHandler(this);
    }
}
