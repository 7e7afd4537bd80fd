package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Optional;
import java.util.Random;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;

/** Fuzzes the HTTP parser. The properties fuzz.seed and fuzz.runs select the seeds. */
class ReplyFuzzTest {
    private static final List<String> FRAGMENTS = List.of("\r", "\n", "\r\n", "\r\n\r\n", " ", "\t", ":", ";", ",", "-",
            "0", "ffffffff", "\0", "Content-Length: 3\r\n", "Transfer-Encoding: chunked\r\n", "HTTP/1.1 100\r\n\r\n");

    private final Random random = new Random();

    private record Result(int status, String note, String body, boolean complete, boolean reusable, int consumed) {
    }

    private record Sample(String text, Result expected) {
    }

    /** The oracle is the message from which the bytes were generated. */
    @Test
    void validResponsesRoundTripAndTheirPrefixesAreIncomplete() {
        fuzz(sample -> {
            String surplus = sample.expected().complete() ? noise(5) : "";
            assertEquals(Optional.of(sample.expected()), parse(sample.text() + surplus, 40));
            Result cut = parse(sample.text().substring(0, random.nextInt(sample.text().length())), 40).orElseThrow();
            assertFalse(cut.complete() || cut.reusable());
            assertTrue(sample.expected().body().startsWith(cut.body()));
        });
    }

    @Test
    void damagedResponsesFailCleanlyOrParseAlikeAtAnySplit() {
        fuzz(sample -> {
            StringBuilder text = new StringBuilder(sample.text());
            for (int i = random.nextInt(4); i >= 0; i--) {
                int at = random.nextInt(text.length());
                text.replace(at, at + random.nextInt(3),
                        pick(noise(3), FRAGMENTS.get(random.nextInt(FRAGMENTS.size()))));
            }
            Optional<Result> whole = parse(text.toString(), 1 << 20);
            assertEquals(whole, parse(text.toString(), 3));
            whole.filter(Result::complete).ifPresent(result -> {
                assertTrue(result.status() >= 200 && result.body().length() < result.consumed());
                assertEquals(whole, parse(text.substring(0, result.consumed()) + noise(9), 40));
            });
        });
    }

    private void fuzz(Consumer<Sample> check) {
        long first = Long.getLong("fuzz.seed", 1);
        for (long seed = first; seed < first + Long.getLong("fuzz.runs", 5000); seed++) {
            random.setSeed(seed);
            try {
                check.accept(generate());
            } catch (AssertionError | RuntimeException e) {
                throw new AssertionError("-Dfuzz.seed=" + seed, e);
            }
        }
    }

    private Sample generate() {
        StringBuilder text = new StringBuilder();
        while (random.nextInt(3) == 0) {
            text.append(line("HTTP/1.1 " + pick("100", "103 Hints")) + field("Content-Length", "7") + line(""));
        }
        int status = Integer.parseInt(pick("200", "200", "204", "304", "409", "503", "429"));
        boolean empty = status == 204 || status == 304;
        String framing = pick("length", "chunks", "close");
        String version = framing.equals("chunks") ? "1.1" : pick("1.0", "1.1", "1.2");
        String connection = pick("keep-alive", "close", "te, close", "x-closed", "");
        String note = pick("a", "a b c", "x content-length: 1", "");
        String body = noise(200);
        text.append(line("HTTP/" + version + " " + status + pick("", " ", " OK \u00e9\u0085")));
        text.append(field("Note", note)).append(field("Connection", connection));
        if (framing.equals("length")) {
            String length = pick("", "0".repeat(20)) + body.length();
            text.append(field("Content-Length", pick(length, length + ", " + length)));
            text.append(pick("", field("Content-Length", length)));
        } else if (framing.equals("chunks")) {
            text.append(field("Transfer-Encoding", pick("chunked", ", chunked")));
        }
        text.append(line(""));
        if (!empty) {
            text.append(framing.equals("chunks") ? chunks(body) : body);
        }
        boolean complete = empty || !framing.equals("close");
        boolean reusable = complete && !version.equals("1.0") && !connection.endsWith("close");
        return new Sample(text.toString(),
                new Result(status, note, empty ? "" : body, complete, reusable, text.length()));
    }

    private String chunks(String body) {
        StringBuilder text = new StringBuilder();
        int at = 0;
        int size;
        do {
            size = Math.min(1 + random.nextInt(60), body.length() - at);
            text.append(pick("%x", "%X", "%016x").formatted(size)).append(pick("", ";a", " ; a=\"b;c\";d=1"));
            text.append("\r\n").append(body, at, at + size).append(size > 0 ? "\r\n" : "");
            at += size;
        } while (size > 0);
        return text + pick("", field("Note", "a trailer"), field("Connection", "close")) + line("");
    }

    /** Varies the case, and folds at any space. */
    private String field(String name, String value) {
        StringBuilder text = new StringBuilder();
        for (char next : (name + pick(":", ": ", ":\t") + value + pick("", " ")).toCharArray()) {
            text.append(next == ' ' ? pick(" ", "\r\n ", " \r\n\t ")
                    : pick("" + next, "" + Character.toUpperCase(next), "" + Character.toLowerCase(next)));
        }
        return line(text.toString());
    }

    private String line(String text) {
        return text + pick("\r\n", "\r\n", "\n");
    }

    private String pick(String... choices) {
        return choices[random.nextInt(choices.length)];
    }

    private String noise(int limit) {
        byte[] bytes = new byte[random.nextInt(limit)];
        random.nextBytes(bytes);
        return new String(bytes, StandardCharsets.ISO_8859_1);
    }

    /** Feeds the text in pieces of at most this size. The result is empty if the parser rejects it. */
    private Optional<Result> parse(String text, int piece) {
        ByteBuffer data = ByteBuffer.wrap(text.getBytes(StandardCharsets.ISO_8859_1));
        Reply reply = new Reply();
        boolean complete = false;
        try {
            while (!complete && data.position() < text.length()) {
                int end = Math.min(text.length(), data.position() + 1 + random.nextInt(piece));
                complete = reply.parse(data.limit(end));
                assertTrue(complete || !data.hasRemaining());
            }
        } catch (IOException e) {
            return Optional.empty();
        }
        return Optional.of(new Result(reply.status(), reply.header("note"),
                new String(reply.body(), StandardCharsets.ISO_8859_1), complete, reply.reusable(), data.position()));
    }
}
