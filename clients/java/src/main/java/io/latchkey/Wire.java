package io.latchkey;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.SocketChannel;

/** Moves bytes over a non-blocking socket. It is used on the loop. */
class Wire {
    static final ByteBuffer NOTHING = ByteBuffer.allocate(0);
    /** Larger than any TLS record. All connections share it, so that a waiter needs no buffer. */
    static final ByteBuffer SCRATCH = ByteBuffer.allocate(64 << 10);

    final SocketChannel channel;

    Wire(SocketChannel channel) {
        this.channel = channel;
    }

    /**
     * Sends as much of the output as it can, and returns received bytes, which are valid until the next call on any
     * wire. The result is empty if the caller has to wait for {@link #interest}, and null at the end of the stream.
     */
    ByteBuffer transfer(ByteBuffer output) throws IOException {
        if (output.hasRemaining()) {
            channel.write(output);
        }
        return channel.read(SCRATCH.clear()) < 0 ? null : SCRATCH.flip();
    }

    /** Returns the selector operations to wait for. */
    int interest(ByteBuffer output) {
        return SelectionKey.OP_READ | (output.hasRemaining() ? SelectionKey.OP_WRITE : 0);
    }
}
