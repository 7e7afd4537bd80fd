import io.latchkey.Grant;
import io.latchkey.LatchkeyClient;
import io.latchkey.LockOptions;
import java.time.Clock;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalTime;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.util.Optional;
import java.util.function.LongConsumer;

/**
 * Runs a report daily at 03:00 in Berlin on one of several machines, with the pattern in docs/develop/jobs.md.
 * Put the client's jars into lib/, and run {@code java -cp 'lib/*' Jobs.java} on every machine.
 * To see a run at once, replace 03:00 with the current time in Berlin.
 */
public class Jobs {
    /** Schedules the report. */
    public static void main(String[] args) throws InterruptedException {
        try (LatchkeyClient client = LatchkeyClient.create("localhost:2379")) {
            daily(client, Clock.system(ZoneId.of("Europe/Berlin")), "cron/report", LocalTime.of(3, 0),
                    token -> System.out.println("report with token " + token));
        }
    }

    /**
     * Runs the job, unless another machine has claimed the tick. Call it from any scheduler that provides the scheduled
     * time. It throws if the tick is over 30 minutes old, if an earlier run has not ended, or if it cannot reach the
     * cluster. If the job fails, its tick stays claimed, so put retries inside the job.
     */
    public static void runOnce(LatchkeyClient client, Clock clock, String name, Instant tick, LongConsumer job)
            throws InterruptedException {
        LockOptions options = LockOptions.ttl(Duration.ofSeconds(10));
        DateTimeFormatter format = DateTimeFormatter.ofPattern("uuuuMMdd'T'HHmmssX").withZone(ZoneOffset.UTC);
        String run = name + "@" + format.format(tick);
        Optional<Grant> claim = client.tryLock(run, options.holdAtLeast(Duration.ofHours(1)), Duration.ZERO);
        if (claim.isEmpty()) {
            return; // another host has this tick
        }
        claim.get().closeAsync(); // the minimum keeps the claim
        if (clock.instant().isAfter(tick.plus(Duration.ofMinutes(30)))) {
            throw new IllegalStateException(run + " is too late: another host may have run it");
        }
        try (Grant grant = client.tryLock(name, options, Duration.ZERO)
                .orElseThrow(() -> new IllegalStateException(run + " overlaps an earlier run"))) {
            job.accept(grant.token());
        }
    }

    /**
     * Calls runOnce every day until the thread is interrupted.
     * After a start, it still tries a tick of the last 15 minutes.
     */
    public static void daily(LatchkeyClient client, Clock clock, String name, LocalTime time, LongConsumer job)
            throws InterruptedException {
        ZonedDateTime start = ZonedDateTime.now(clock).minusMinutes(15);
        for (LocalDate day = start.toLocalDate(); ; day = day.plusDays(1)) {
            Instant tick = ZonedDateTime.of(day, time, clock.getZone()).toInstant();
            if (tick.isBefore(start.toInstant())) {
                continue;
            }
            while (clock.instant().isBefore(tick)) { // one long sleep would not follow the wall clock
                Thread.sleep(100);
            }
            new Thread(() -> { // a run that hangs must not hide the next tick
                try {
                    runOnce(client, clock, name, tick, job);
                } catch (InterruptedException | RuntimeException e) {
                    System.getLogger(name).log(System.Logger.Level.ERROR, name + " failed for " + tick, e);
                }
            }).start();
        }
    }
}
