package io.latchkey;

import java.net.URI;
import java.security.cert.CertificateParsingException;
import java.security.cert.X509Certificate;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.net.ssl.SSLPeerUnverifiedException;

/**
 * The host and port of a URL. Unlike {@link URI}, it accepts Docker's names, such as stack_db and db.1.9xyz.
 *
 * @param host has brackets if it is an IPv6 address
 * @param port -1 if the URL has none
 */
record Authority(String host, int port) {
    private static final Pattern NAMED = Pattern.compile("([\\w-]{1,63}(?:\\.[\\w-]{1,63})*\\.?)(?::([0-9]{1,5}))?");
    private static final Integer DNS_NAME = 2;

    /** Returns null if the URL has no valid host. */
    static Authority of(URI url) {
        if (url.getHost() != null) {
            return new Authority(url.getHost().replaceFirst("%25(?!])", "%"), url.getPort());
        }
        Matcher named = NAMED.matcher(Objects.toString(url.getRawAuthority(), ""));
        if (!named.matches() || named.group(1).matches("[0-9.]+")) {
            return null;
        }
        return new Authority(named.group(1), named.group(2) == null ? -1 : Integer.parseInt(named.group(2)));
    }

    /** An IPv6 zone has no meaning for the server. */
    String withoutZone() {
        int zone = host.indexOf('%');
        return zone < 0 ? host : host.substring(0, zone) + "]";
    }

    String tlsName() {
        return withoutZone().replaceAll("^\\[|[\\].]$", "");
    }

    /** Requires a subject alternative name that equals the host name, or has a wildcard for its first label. */
    void verify(X509Certificate certificate) throws CertificateParsingException, SSLPeerUnverifiedException {
        String name = tlsName();
        String wildcard = name.replaceFirst("^[^.]+(?=\\..+\\.)", "*");
        Collection<List<?>> names = certificate.getSubjectAlternativeNames();
        if (names == null || names.stream().noneMatch(entry -> DNS_NAME.equals(entry.get(0))
                && Stream.of(name, wildcard).anyMatch(((String) entry.get(1))::equalsIgnoreCase))) {
            throw new SSLPeerUnverifiedException("the certificate has no subject alternative name matching " + name);
        }
    }
}
