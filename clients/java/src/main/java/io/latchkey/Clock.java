package io.latchkey;

import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.OptionalLong;
import java.util.function.LongSupplier;
import java.util.function.Supplier;

/**
 * Monotonic nanoseconds that include system suspend, during which leases keep running.
 *
 * <p>{@link System#nanoTime} stops during a suspend, so the wall clock jumps ahead of it. Linux's uptime tells that
 * from a clock adjustment. On other systems every forward jump counts as a suspend.
 */
final class Clock {
    static final long MILLISECOND = 1_000_000;
    static final long SECOND = 1000 * MILLISECOND;
    /** A timer that is this late shows that the process was paused. */
    static final long PAUSE = SECOND;
    /** A duration that never elapses, and whose sum with a time does not overflow. */
    static final long FOREVER = Duration.ofDays(100 * 365).toNanos();

    private static final long MIN_JUMP = 20 * MILLISECOND;
    private static final Clock SYSTEM =
            new Clock(System::nanoTime, () -> System.currentTimeMillis() * MILLISECOND, Clock::readUptime);

    private final LongSupplier monotonic;
    private final LongSupplier wall;
    private final Supplier<OptionalLong> uptime;
    private final OptionalLong uptimeAtOrigin;
    private final long origin;
    private long wallLead;
    private long suspended;

    Clock(LongSupplier monotonic, LongSupplier wall, Supplier<OptionalLong> uptime) {
        this.monotonic = monotonic;
        this.wall = wall;
        this.uptime = uptime;
        uptimeAtOrigin = uptime.get();
        origin = monotonic.getAsLong();
        wallLead = wall.getAsLong();
    }

    static long now() {
        return SYSTEM.read();
    }

    /** Converts a duration, limited to the range from 0 to {@link #FOREVER}. */
    static long nanos(Duration duration) {
        if (duration.isNegative()) {
            return 0;
        }
        return duration.compareTo(Duration.ofNanos(FOREVER)) > 0 ? FOREVER : duration.toNanos();
    }

    synchronized long read() {
        long before;
        long wallTime;
        long elapsed;
        do { // a pause between the readings would look like a jump
            before = monotonic.getAsLong() - origin;
            wallTime = wall.getAsLong();
            elapsed = monotonic.getAsLong() - origin;
        } while (elapsed - before > MIN_JUMP / 2);
        long jump = wallTime - elapsed - wallLead;
        wallLead += jump;
        if (jump > MIN_JUMP) {
            OptionalLong up = uptime.get();
            if (up.isPresent() && uptimeAtOrigin.isPresent()) {
                elapsed = monotonic.getAsLong() - origin;
                suspended = Math.max(suspended, up.getAsLong() - uptimeAtOrigin.getAsLong() - elapsed);
            } else {
                suspended += jump;
            }
        }
        return elapsed + suspended;
    }

    private static OptionalLong readUptime() {
        // A channel would fail on an interrupted thread.
        try (InputStream in = new FileInputStream("/proc/uptime")) {
            String seconds = new String(in.readAllBytes(), StandardCharsets.US_ASCII).split(" ")[0];
            return OptionalLong.of((long) (Double.parseDouble(seconds) * SECOND));
        } catch (IOException | NumberFormatException | SecurityException e) {
            return OptionalLong.empty();
        }
    }
}
