"""Responses, and how to tell Latchkey's from those of another service at the same address."""

from typing import Any, NamedTuple

from ._errors import PermissionDenied, RequestError
from ._limits import explain

Json = dict[str, Any]

OPEN_SESSION = "/api/v1/sessions"
RENEW_SESSION = "/api/v1/sessions/renew"
CLOSE_SESSION = "/api/v1/sessions/close"
ACQUIRE = "/api/v1/locks/acquire"
RENEW = "/api/v1/locks/renew"
RELEASE = "/api/v1/locks/release"
RENEWALS = "/api/v1/sessions/renewals"
VALIDATE = "/api/v1/locks/validate"
LOGIN = "/v3/auth/authenticate"
RANGE = "/v3/kv/range"
WATCH = "/v3/watch"
VERSION = "/version"

SESSION_BUSY = "session_busy"
SESSION_NOT_FOUND = "session_not_found"

# etcd's gateway sends these with status 400, and the lock API with 401.
_LOGIN_ERRORS = ("etcdserver: user name is empty", "etcdserver: revision of auth store is old")
_TRANSIENT = (421, 429, 500, 502, 503, 504)


class Response(NamedTuple):
    status: int
    body: Json
    sent: float  # by clock(), before the attempt was sent
    cluster: str | None = None  # the ID that it has named
    repeated: bool = False  # whether the request has had another attempt

    @property
    def message(self) -> str:
        return str(self.body.get("error") or self.body.get("message") or f"HTTP status {self.status}")

    @property
    def code(self) -> str | None:
        """The `error_code`, which etcd's gateway does not send."""
        code = self.body.get("error_code")
        return code if isinstance(code, str) else None

    @property
    def needs_login(self) -> bool:
        return self.status == 401 or self.message in _LOGIN_ERRORS

    @property
    def denied(self) -> bool:
        return (
            self.needs_login
            or self.code == "permission_denied"
            or self.message == "etcdserver: permission denied"
        )

    @property
    def gone(self) -> bool:
        """Whether the session or the queue entry no longer exists."""
        return self.status == 403 and not self.denied

    @property
    def too_large(self) -> bool:
        if self.status == 400:
            return self.message == "http: request body too large"
        return self.status == 429 and self.message.startswith("grpc: received message larger than max")

    @property
    def transient(self) -> bool:
        """Whether another attempt may succeed."""
        return (
            self.status in _TRANSIENT and not self.too_large
        ) or "not supported for learner" in self.message

    def error(self) -> RequestError:
        kind = PermissionDenied if self.denied else RequestError
        message = explain(self.message, self.code, self.body.get("field"))
        return kind(message, self.status)._with_code(self.code)

    def success(self) -> Json:
        if self.status != 200:
            raise self.error()
        return self.body


def is_genuine(path: str, request: Json, status: int, body: Json) -> bool:
    """Report whether Latchkey could have sent this response to the request."""
    if status == 200:
        return _is_success(path, request, body)
    if status == 409 and body.get("acquired") is False:
        return path == ACQUIRE and "holders" in body
    message = body.get("error") or body.get("message")
    return status >= 400 and isinstance(message, str) and message.startswith(("latchkey: ", "etcdserver: "))


def renewal_path(request: Json) -> str:
    return RENEW if "lock_key" in request else RENEW_SESSION


def batch_results(request: Json, response: Response) -> list[Response | None]:
    """Return the definite response to each renewal of a batch, or None if it has none."""
    results: list[Response | None] = [None] * len(request["renewals"])
    if response.status == 200:
        for i, (renewal, result) in enumerate(
            zip(request["renewals"], response.body["results"], strict=True)
        ):
            one = Response(result["status"], result["body"], response.sent, response.cluster)
            retried = one.status != 200 and (one.transient or one.needs_login)
            if not retried and is_genuine(renewal_path(renewal), renewal, one.status, one.body):
                results[i] = one
    return results


def grants_of(body: Json) -> Any:
    """Return the grants in a successful response to an acquire."""
    return body.get("grants", [body])


def _is_success(path: str, request: Json, body: Json) -> bool:
    if path == LOGIN:
        return _is_text(body.get("token")) and all("!" <= character <= "~" for character in body["token"])
    if path == OPEN_SESSION:
        return _is_text(body.get("session_id")) and _is_positive(body.get("ttl_ms"))
    if path == RENEW_SESSION:
        return body.get("session_id") == request["session_id"] and _is_positive(body.get("ttl_ms"))
    if path == CLOSE_SESSION:
        return body.get("closed") is True
    if path == ACQUIRE:
        return body.get("acquired") is True and _are_grants(request, grants_of(body))
    if path == RENEW:
        return body.get("renewed") is True and _is_positive(body.get("lease_time_ms"))
    if path == RELEASE:
        return body.get("released") is True and isinstance(body.get("held"), bool)
    if path == RENEWALS:
        return _are_results(request, body.get("results"))
    if path == VALIDATE:
        return isinstance(body.get("valid"), bool) and "holders" in body
    if path == RANGE:
        header = body.get("header")
        return isinstance(header, dict) and _is_text(header.get("revision")) and "cluster_id" in header
    raise AssertionError(f"no check for the response to {path}")


def _are_grants(request: Json, grants: object) -> bool:
    names = request.get("keys") or [request["lock_key"]]
    return (
        isinstance(grants, list)
        and len(grants) == len(names)
        and all(
            isinstance(grant, dict)
            and grant.get("session_id") == request["session_id"]
            and _is_positive(grant.get("fencing_token"))
            for grant in grants
        )
    )


def _are_results(request: Json, results: object) -> bool:
    return (
        isinstance(results, list)
        and len(results) == len(request["renewals"])
        and all(
            isinstance(result, dict)
            and _is_positive(result.get("status"))
            and isinstance(result.get("body"), dict)
            for result in results
        )
    )


def _is_text(value: object) -> bool:
    return isinstance(value, str) and value != ""


def _is_positive(value: object) -> bool:
    return type(value) is int and value > 0
