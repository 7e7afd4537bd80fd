"""Every form of response that RFC 9112 allows, and unusual hosts."""

import _socket
import contextlib
import socket
import threading

import pytest
from conftest import PATIENCE, eventually

import latchkey
from latchkey import _connections

BODY = b'{"valid":false,"holders":[]}'
OK = b"HTTP/1.1 200 OK\r\n"
SIZED = b"Content-Length: %d\r\n\r\n%s" % (len(BODY), BODY)


def chunked(extension=b"", trailers=b"", header=b"Transfer-Encoding: chunked"):
    return OK + b"%s\r\n\r\n0%X%s\r\n%s\r\n0%s\r\n%s\r\n" % (
        header,
        len(BODY),
        extension,
        BODY,
        extension,
        trailers,
    )


RESPONSES = {
    "folded header": OK + b"Via: a,\r\n b,\r\n\tc\r\n" + SIZED,
    "folded length": OK + SIZED.replace(b": ", b":\r\n ", 1),
    "interim": b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + OK + SIZED,
    "chunk extensions": chunked(b';a=b;c="d;e"'),
    "space before a chunk extension": chunked(b" \t; a = b"),
    "trailers": chunked(trailers=b"A: b\r\n c\r\nD: e\r\n"),
    "header case": chunked(header=b"tRANSFER-eNCODING:\tChunked "),
    "chunks override the length": chunked(header=b"Content-Length: 1\r\nTransfer-Encoding: chunked"),
    "close-delimited": OK + b"\r\n" + BODY,
    "HTTP/1.0": b"HTTP/1.0 200 OK\r\n\r\n" + BODY,
    "no reason": b"HTTP/1.1 200 \r\n" + SIZED,
    "bare line feeds": (OK + SIZED).replace(b"\r", b""),
    "empty and opaque values": OK + b"A:\r\nB: \xff\r\n" + SIZED,
    "repeated length": OK + b"Content-Length: %d\r\n" % len(BODY) + SIZED,
    "long header": OK + b"Set-Cookie: " + b"a" * 40_000 + b"\r\n" + SIZED,
}


@contextlib.contextmanager
def responding(response, host="127.0.0.1", family=socket.AF_INET):
    """Yields a port, and the requests that it has received."""

    def serve():
        with contextlib.suppress(OSError):
            while True:
                with listener.accept()[0] as connection:
                    request = b""
                    while not request.endswith(b"}") and (part := connection.recv(4096)):
                        request += part
                    requests.append(request)
                    connection.sendall(response)

    requests = []
    with socket.create_server((host, 0), family=family) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield listener.getsockname()[1], requests
        listener.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize("read_size", [1, 65536])
@pytest.mark.parametrize("form", RESPONSES)
def test_response(form, read_size, monkeypatch):
    size = max(read_size, len(RESPONSES[form]) // 200)
    monkeypatch.setattr("latchkey._connections._input", memoryview(bytearray(size)))
    with (
        responding(RESPONSES[form]) as (port, _),
        latchkey.Client(f"127.0.0.1:{port}", request_timeout=PATIENCE) as client,
    ):
        assert client.holders("a") == []


def test_usual_responses_need_no_parser(client, name, monkeypatch):
    monkeypatch.setattr(_connections, "_new_parser", None)
    client.acquire(name).release()


@contextlib.contextmanager
def keeping_alive(response):
    """Yields a port that never closes a connection, and a list that says of each whether it is still open."""

    def serve(connection, index):
        with connection, contextlib.suppress(OSError):
            while part := connection.recv(4096):
                if part.endswith(b"}"):
                    connection.sendall(response)
        is_open[index] = False

    def accept():
        with contextlib.suppress(OSError):
            while connection := listener.accept()[0]:
                is_open.append(True)
                threading.Thread(target=serve, args=(connection, len(is_open) - 1), daemon=True).start()

    is_open = []
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield listener.getsockname()[1], is_open
        listener.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize(
    ("response", "connections"),
    [
        (OK + SIZED, 1),
        (OK + b"Connection: Keep-Alive\r\n" + SIZED, 1),
        (chunked(), 1),
        (OK + b"CONNECTION: close\r\n" + SIZED, 3),
        (OK + b"Connection: keep-alive, close\r\n" + SIZED, 3),
        (OK + SIZED + OK + SIZED, 3),
    ],
)
def test_reuse(response, connections, monkeypatch):
    monkeypatch.setattr("latchkey._calls.Calls._probe", lambda _: False)
    with (
        keeping_alive(response) as (port, is_open),
        latchkey.Client(f"127.0.0.1:{port}", request_timeout=PATIENCE) as client,
    ):
        for _ in range(3):
            assert client.holders("a") == []
        assert len(is_open) == connections


def test_idle_connections_close(monkeypatch):
    monkeypatch.setattr(_connections, "IDLE_TIMEOUT", 0.01)
    with (
        keeping_alive(OK + SIZED) as (port, is_open),
        latchkey.Client(f"127.0.0.1:{port}", request_timeout=PATIENCE) as client,
    ):
        for _ in range(2):
            client.holders("a")
            eventually(lambda: not any(is_open))


@pytest.mark.parametrize(
    "response",
    [
        chunked()[:-5],
        chunked(b" 1"),
        OK + b"Content-Length: 99\r\n\r\n" + BODY,
        OK + b"Content-Length: 1\r\n" + SIZED,
    ],
)
def test_invalid_framing(response):
    with (
        responding(response) as (port, _),
        latchkey.Client(f"127.0.0.1:{port}", request_timeout=0.2) as client,
        pytest.raises(latchkey.Unavailable),
    ):
        client.holders("a")


@pytest.mark.parametrize(
    ("host", "authority"),
    [
        ("stack_latchkey.1", "stack_latchkey.1"),
        ("[::1]", "[::1]"),
        ("[fe80::1%lo]", "[fe80::1]"),
        ("[fe80::1%25lo]", "[fe80::1]"),
    ],
)
def test_host(host, authority, monkeypatch):
    def look_up(name, port, *_):
        known = name in (b"stack_latchkey.1", b"fe80::1%lo")
        return [(socket.AF_INET6, 0, 0, "", ("::1", port))] if known else []

    monkeypatch.setattr(_socket, "getaddrinfo", look_up)
    with (
        responding(OK + SIZED, "::1", socket.AF_INET6) as (port, requests),
        latchkey.Client(f"{host}:{port}", request_timeout=PATIENCE) as client,
    ):
        assert client.holders("a") == []
    assert f"\r\nHost: {authority}:{port}\r\n".encode() in requests[0]
