package io.latchkey;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Arrays;
import java.util.Base64;

/** The keys that a session's shard owns, from the start up to the end. An empty end is unbounded. */
record Span(byte[] start, byte[] end) {
    /** Returns null if the server has sent no span. */
    static Span of(JsonNode span) {
        Base64.Decoder base64 = Base64.getDecoder();
        return span.isObject()
                ? new Span(base64.decode(span.path("start").asText("")), base64.decode(span.path("end").asText("")))
                : null;
    }

    boolean contains(byte[] key) {
        return Arrays.compareUnsigned(start, key) <= 0 && (end.length == 0 || Arrays.compareUnsigned(key, end) < 0);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof Span span && Arrays.equals(start, span.start) && Arrays.equals(end, span.end);
    }

    @Override
    public int hashCode() {
        return 31 * Arrays.hashCode(start) + Arrays.hashCode(end);
    }
}
