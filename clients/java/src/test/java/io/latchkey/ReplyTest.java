package io.latchkey;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.List;
import org.junit.jupiter.api.Test;

class ReplyTest {
    private static final String OK = "HTTP/1.1 200 OK\r\n";
    private static final String CHUNKED = OK + "Transfer-Encoding: Chunked\r\n\r\n";

    @Test
    void everyFramingAtEverySplit() throws IOException {
        String plain = OK + "content-LENGTH:  12\r\n\r\nhello\r\nworld";
        for (String text : List.of(plain, "HTTP/1.1 103\r\nContent-Length: 1\r\n\r\n" + plain,
                CHUNKED + "2;name=value\r\nhe\r\nA\r\nllo\r\nworld\r\n0\r\nTrailer: 1\r\n\r\n")) {
            for (int split = 0; split < text.length(); split++) {
                Reply reply = new Reply();
                assertFalse(reply.parse(bytes(text.substring(0, split))) || reply.reusable() || reply.endsAtClose());
                ByteBuffer rest = bytes(text.substring(split) + "!");
                assertTrue(reply.parse(rest) && reply.reusable());
                assertEquals(1, rest.remaining());
                assertEquals(200, reply.status());
                assertEquals(bytes("hello\r\nworld"), ByteBuffer.wrap(reply.body()));
            }
        }
    }

    @Test
    void connectionsThatEnd() throws IOException {
        for (String text : List.of(OK + "\r\nbody", OK + "Connection: Close\r\nContent-Length: 0\r\n\r\n",
                OK + "Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
                "HTTP/1.0 204 No Content\r\n\r\n")) {
            Reply reply = new Reply();
            assertTrue(reply.parse(bytes(text)) != reply.endsAtClose(), text);
            assertFalse(reply.reusable(), text);
        }
    }

    @Test
    void malformedAndOversized() {
        for (String text : List.of("SSH-2.0\r\n", OK + "no colon\r\n", OK + "Content-Length: -1\r\n\r\n",
                OK + "Content-Length: 1\r\nContent-Length: 2\r\n\r\n", OK + "Content-Length: 99999999999\r\n\r\n",
                OK + "Transfer-Encoding: gzip\r\n\r\n", CHUNKED + "z\r\n", CHUNKED + "1\r\nab\r\n",
                OK + "Content-Length: +1\r\n\r\n", CHUNKED + "-0\r\n", "HTTP/1.1 101 Switching Protocols\r\n\r\n",
                CHUNKED + "7fffffff\r\n", OK + "a: b\r\n".repeat(20_000), OK + "\r\n" + "x".repeat(33 << 20))) {
            assertThrows(IOException.class, () -> new Reply().parse(bytes(text)));
        }
    }

    @Test
    void foldedHeaders() throws IOException {
        Reply reply = new Reply();
        assertTrue(reply.parse(bytes(OK + "A: b\r\n c\r\n \r\n\tContent-Length: 9\r\nContent-Length:\r\n 1\r\n\r\nx")));
        assertEquals("b c content-length: 9", reply.header("a"));
    }

    private static ByteBuffer bytes(String text) {
        return ByteBuffer.wrap(text.getBytes(StandardCharsets.ISO_8859_1));
    }
}
