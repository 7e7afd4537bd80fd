package io.latchkey;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** An HTTP/1.1 response (RFC 9112) of bounded size, parsed as its bytes arrive. */
final class Reply {
    private static final int MAX_SIZE = 32 << 20;
    private static final int MAX_HEAD = 64 << 10;
    private static final Pattern STATUS_LINE = Pattern.compile("HTTP/1\\.[0-9] [1-9][0-9]{2}( .*)?", Pattern.DOTALL);
    /** Later requests repeat the value. */
    private static final Pattern CLUSTER_ID = Pattern.compile("[0-9a-z]{1,64}");

    private enum Part { STATUS, HEADER, BODY, BODY_UNTIL_CLOSE, CHUNK_SIZE, CHUNK, CHUNK_END, TRAILER, END }

    private final StringBuilder line = new StringBuilder();
    /** The last header, which further lines may continue. */
    private final StringBuilder field = new StringBuilder();
    private final Map<String, String> headers = new HashMap<>();
    private final ByteArrayOutputStream body = new ByteArrayOutputStream();
    private Part part = Part.STATUS;
    private int status;
    private boolean persistent;
    private int size;
    /** The bytes that are missing from the body or the chunk. */
    private int missing;

    int status() {
        return status;
    }

    byte[] body() {
        return body.toByteArray();
    }

    /** Returns a header in lower case, or "". The name must be in lower case. */
    String header(String name) {
        return headers.getOrDefault(name, "");
    }

    /** Returns the ID of the sender's cluster, or null if it names none. */
    String cluster() {
        String id = header("latchkey-cluster");
        return CLUSTER_ID.matcher(id).matches() ? id : null;
    }

    /** Reports whether the connection can carry another request. */
    boolean reusable() {
        return part == Part.END && persistent && !elements("connection").contains("close");
    }

    boolean endsAtClose() {
        return part == Part.BODY_UNTIL_CLOSE;
    }

    /** Consumes bytes up to the end of the response, and reports whether that is reached. */
    boolean parse(ByteBuffer data) throws IOException {
        while (data.hasRemaining() && part != Part.END) {
            if (missing > 0) {
                readContent(data);
            } else {
                readText((char) (data.get() & 0xff));
            }
            if (size > (part == Part.STATUS || part == Part.HEADER ? MAX_HEAD : MAX_SIZE) || line.length() > MAX_HEAD) {
                throw new IOException("the response is too large");
            }
        }
        return part == Part.END;
    }

    private void readContent(ByteBuffer data) {
        byte[] content = new byte[Math.min(missing, data.remaining())];
        data.get(content);
        body.writeBytes(content);
        size += content.length;
        missing -= content.length;
        if (missing == 0) {
            part = part == Part.CHUNK ? Part.CHUNK_END : Part.END;
        }
    }

    private void readText(char next) throws IOException {
        size++;
        if (next != '\n') {
            line.append(next);
            return;
        }
        boolean folded = !line.isEmpty() && (line.charAt(0) == ' ' || line.charAt(0) == '\t');
        String text = line.toString().replace('\r', ' ').strip();
        line.setLength(0);
        if (folded && (part == Part.HEADER || part == Part.TRAILER)) {
            if (!field.isEmpty() && !text.isEmpty()) {
                field.append(' ').append(text);
            }
            return;
        }
        part = switch (part) {
            case STATUS -> text.isEmpty() ? Part.STATUS : readStatus(text);
            case HEADER -> readHeader(text);
            case CHUNK_SIZE -> expect(text.split(";", 2)[0].strip(), 16) ? Part.CHUNK : Part.TRAILER;
            case CHUNK_END -> {
                require(text.isEmpty(), "chunk");
                yield Part.CHUNK_SIZE;
            }
            default -> text.isEmpty() ? Part.END : Part.TRAILER;
        };
    }

    private Part readStatus(String text) throws IOException {
        require(STATUS_LINE.matcher(text).matches(), "status line");
        status = Integer.parseInt(text.substring(9, 12));
        require(status != 101, "status"); // no request asks for another protocol
        persistent = !text.startsWith("HTTP/1.0");
        headers.clear();
        return Part.HEADER;
    }

    private Part readHeader(String text) throws IOException {
        if (!field.isEmpty()) {
            String[] pair = field.toString().toLowerCase(Locale.ROOT).split(":", 2);
            headers.merge(pair[0].strip(), pair[1].strip(), (old, next) -> old.equals(next) ? old : old + "," + next);
            field.setLength(0);
        }
        if (text.isEmpty()) {
            return startBody();
        }
        require(text.indexOf(':') > 0, "header");
        field.append(text);
        return Part.HEADER;
    }

    /** Returns the distinct elements of a header that is a list. */
    private List<String> elements(String name) {
        return Stream.of(header(name).split(",")).map(String::strip).filter(one -> !one.isEmpty()).distinct().toList();
    }

    private Part startBody() throws IOException {
        if (status < 200) {
            return Part.STATUS;
        }
        if (status == 204 || status == 304) {
            return Part.END;
        }
        if (headers.containsKey("transfer-encoding")) {
            require(elements("transfer-encoding").equals(List.of("chunked")), "transfer encoding");
            persistent &= !headers.containsKey("content-length"); // a proxy may see another end of the response
            return Part.CHUNK_SIZE;
        }
        if (headers.containsKey("content-length")) {
            return expect(String.join(",", elements("content-length")), 10) ? Part.BODY : Part.END;
        }
        missing = Integer.MAX_VALUE;
        return Part.BODY_UNTIL_CLOSE;
    }

    /** Reads a length, and reports whether content follows. */
    private boolean expect(String length, int radix) throws IOException {
        try {
            missing = Integer.parseInt(length, radix);
        } catch (NumberFormatException e) {
            missing = -1;
        }
        require(missing >= 0 && missing <= MAX_SIZE && Character.digit(length.charAt(0), radix) >= 0, "length");
        return missing > 0;
    }

    private static void require(boolean valid, String what) throws IOException {
        if (!valid) {
            throw new IOException("the HTTP response has an invalid " + what);
        }
    }
}
