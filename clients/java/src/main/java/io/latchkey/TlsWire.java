package io.latchkey;

import java.io.IOException;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.security.cert.CertificateParsingException;
import java.security.cert.X509Certificate;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SNIServerName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLEngineResult;
import javax.net.ssl.SSLEngineResult.HandshakeStatus;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.StandardConstants;

/** A wire with TLS. Key exchange and certificate checks run on workers, because they are slow and can block. */
final class TlsWire extends Wire {
    private final SSLContext context;
    private final URI origin;
    private final Executor workers;
    private final Runnable resume;
    private SSLEngine engine;
    /** A worker owns the engine until this is done. */
    private CompletableFuture<Void> work = CompletableFuture.completedFuture(null);
    private ByteBuffer unsent = NOTHING;
    private ByteBuffer received = NOTHING;
    /** Whether the received bytes are known to lack a whole record. */
    private boolean starved = true;
    private boolean established;
    /** The JDK's check rejects every name with an underscore, so this class checks those before it sends data. */
    private boolean unverified;

    /** {@code resume} is called when a worker has finished. */
    TlsWire(SocketChannel channel, SSLContext context, URI origin, Executor workers, Runnable resume) {
        super(channel);
        this.context = context;
        this.origin = origin;
        this.workers = workers;
        this.resume = resume;
    }

    @Override
    ByteBuffer transfer(ByteBuffer output) throws IOException {
        while (work.isDone()) {
            work.getNow(null); // throws the worker's failure
            if (unsent.hasRemaining()) {
                channel.write(unsent);
            }
            if (mustWriteFirst()) {
                break;
            }
            HandshakeStatus status = engine == null ? HandshakeStatus.NEED_TASK : engine.getHandshakeStatus();
            established |= status == HandshakeStatus.NOT_HANDSHAKING;
            if (established && unverified) {
                verifyName();
            }
            if (status == HandshakeStatus.NEED_WRAP
                    || status == HandshakeStatus.NOT_HANDSHAKING && output.hasRemaining() && !unsent.hasRemaining()) {
                if (engine.wrap(unverified ? NOTHING : output, SCRATCH.clear())
                        .getStatus() != SSLEngineResult.Status.OK) {
                    return null;
                }
                unsent = concat(NOTHING, SCRATCH.flip());
            } else if (status == HandshakeStatus.NEED_TASK || !established && !starved) {
                work = Loop.offload(workers, this::handshake);
                work.whenComplete((unused, failure) -> resume.run());
            } else if (starved) {
                ByteBuffer more = super.transfer(NOTHING);
                if (more == null || !more.hasRemaining()) {
                    return more;
                }
                received = concat(received, more);
                starved = false;
            } else if (!unwrap(SCRATCH.clear())) {
                return null;
            } else if (SCRATCH.position() > 0) {
                return SCRATCH.flip();
            }
        }
        return NOTHING;
    }

    @Override
    int interest(ByteBuffer output) {
        if (!work.isDone()) {
            return 0;
        }
        return mustWriteFirst() ? SelectionKey.OP_WRITE : super.interest(unsent);
    }

    /** Outside a handshake, a blocked write must not stop the reads: a server rejects a large request unread. */
    private boolean mustWriteFirst() {
        return unsent.hasRemaining()
                && !(established && engine.getHandshakeStatus() == HandshakeStatus.NOT_HANDSHAKING);
    }

    /** Decrypts a record if there is one, and returns false at the end of the stream. */
    private boolean unwrap(ByteBuffer plain) throws IOException {
        SSLEngineResult result = engine.unwrap(received, plain);
        boolean underflow = result.getStatus() == SSLEngineResult.Status.BUFFER_UNDERFLOW;
        starved = underflow || !received.hasRemaining() && result.bytesProduced() == 0;
        return underflow || result.getStatus() == SSLEngineResult.Status.OK;
    }

    /** Also unwraps the handshake's records, because the JDK signs with the client's key there and not in a task. */
    private Void handshake() throws IOException {
        if (!channel.isOpen()) {
            throw new IOException("the attempt was aborted");
        }
        if (engine == null) {
            startEngine();
        }
        ByteBuffer plain = ByteBuffer.allocate(engine.getSession().getApplicationBufferSize());
        while (true) {
            Runnable task = engine.getDelegatedTask();
            if (task != null) {
                task.run();
            } else if (established || starved || engine.getHandshakeStatus() != HandshakeStatus.NEED_UNWRAP) {
                return null;
            } else if (!unwrap(plain) || plain.position() > 0) {
                throw new IOException("the server ended the TLS handshake");
            }
        }
    }

    /** The engine never learns the socket's address, so the certificate has to match the URL's host. */
    private void startEngine() throws IOException {
        String host = Authority.of(origin).tlsName();
        unverified = host.contains("_");
        engine = context.createSSLEngine(host, Http.port(origin));
        engine.setUseClientMode(true);
        SSLParameters parameters = engine.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm(unverified ? null : "HTTPS");
        if (!host.matches("[0-9.]+|.*:.*")) {
            byte[] ascii = host.getBytes(StandardCharsets.US_ASCII);
            parameters.setServerNames(List.of(unverified
                    ? new SNIServerName(StandardConstants.SNI_HOST_NAME, ascii) { } : new SNIHostName(host)));
        }
        engine.setSSLParameters(parameters);
        engine.beginHandshake();
    }

    private void verifyName() throws IOException {
        try {
            Authority.of(origin).verify((X509Certificate) engine.getSession().getPeerCertificates()[0]);
        } catch (CertificateParsingException e) {
            throw new IOException(e);
        }
        unverified = false;
    }

    private static ByteBuffer concat(ByteBuffer first, ByteBuffer second) {
        return ByteBuffer.allocate(first.remaining() + second.remaining()).put(first).put(second).flip();
    }
}
