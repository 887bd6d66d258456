"""Requests with a timeout, failover and a new login.

etcd3gw knows one member and has no login, and its `get` drops the revision that a watch needs.
So only its `post` is used here, with the JSON form of etcd's API.
"""

import base64
import json
import logging
import math
import ssl
import threading
import time
from collections.abc import Callable
from typing import Any, TypeVar
from urllib.parse import SplitResult, urlsplit

import requests
from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import Etcd3Exception

TIMEOUT = 2.0  # Seconds for one request. A frozen member sends no error, so only this ends a call.
PAUSE = 0.2  # Seconds between two attempts.
REFUSALS = {3, 7, 9, 11}  # gRPC's invalid argument, denied, failed precondition and out of range.

Json = dict[str, Any]
T = TypeVar("T")
log = logging.getLogger("etcd")


class Refused(Exception):
    """The settings or the request are wrong, so another attempt would not help."""


class Lost(Exception):
    """The lease is ending, another deadline has passed, or the program is stopping."""


def encode(text: str) -> str:
    return base64.b64encode(text.encode(errors="surrogateescape")).decode()


def decode(data: str) -> str:
    return base64.b64decode(data).decode(errors="surrogateescape")


def under(prefix: str) -> Json:
    """The range of the keys under a prefix that ends with "/". The next character is "0"."""
    return {"key": encode(prefix), "range_end": encode(prefix[:-1] + "0")}


def created_at(key: str, revision: int) -> Json:
    """A comparison for `txn`. A key that does not exist has the create revision 0."""
    return {"key": encode(key), "target": "CREATE", "create_revision": revision}


def put(key: str, value: str, lease: int = 0) -> Json:
    return {"request_put": {"key": encode(key), "value": encode(value), "lease": lease}}


def delete(key: str) -> Json:
    return {"request_delete_range": {"key": encode(key)}}


def post(client: Etcd3Client, path: str, body: Json) -> Json:
    answer: Json = client.post(client.get_url(path), json=body)
    # A streaming call, such as lease/keepalive, wraps its answer or its error.
    if "error" in answer:
        raise Etcd3Exception(json.dumps(answer))
    result: Json = answer.get("result", answer)
    return result


def explain(error: Exception) -> tuple[int, str]:
    """The gRPC code, or 0 without an answer from a member, and the message."""
    text = getattr(error, "detail_text", None) or str(error)
    try:
        answer = json.loads(text)
        status = answer["error"] if isinstance(answer.get("error"), dict) else answer
        return status["code"], status["message"]
    except (ValueError, KeyError, AttributeError):
        return 0, " ".join(text.split())


class Connection:
    """The member in use and its login, which threads may share. `user` is "name:password".

    Once `is_stopping` returns true, all sessions end, and requests raise Lost.
    """

    def __init__(
        self,
        endpoints: list[str],
        user: str = "",
        ca: str = "",
        cert: str = "",
        key: str = "",
        *,
        is_stopping: Callable[[], bool] = lambda: False,
    ) -> None:
        self.is_stopping = is_stopping
        self.user, self.member, self.logged_in = user, 0, False
        self.http = requests.Session()
        self.http.trust_env = False  # Or REQUESTS_CA_BUNDLE overrides the CA, and a proxy applies.
        try:
            if ca:
                ssl.create_default_context(cafile=ca)
                self.http.verify = ca
            if cert:
                ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(cert, key or cert)
                self.http.cert = (cert, key or cert)
        except OSError as error:
            raise Refused(f"check the CA, the certificate and its key: {error}") from error
        scheme = "https://" if ca or cert else "http://"
        try:
            self.endpoints = [urlsplit(url if "://" in url else scheme + url) for url in endpoints]
            if not all(url.scheme in ("http", "https") and url.port for url in self.endpoints):
                raise ValueError
        except ValueError as error:
            raise Refused("each endpoint must have a form such as 127.0.0.1:2379") from error


class Etcd:
    """Repeats each request until it succeeds, `ending` is set, or a number of seconds is over."""

    def __init__(self, connection: Connection, seconds: float = math.inf) -> None:
        self.connection, self.is_stopping = connection, connection.is_stopping
        self.deadline = time.monotonic() + seconds
        self.ending = threading.Event()

    def remaining(self) -> float:
        """The seconds until the deadline. Raises Lost after it."""
        seconds = self.deadline - time.monotonic()
        if seconds <= 0 or self.ending.is_set() or self.is_stopping():
            raise Lost
        return seconds

    def sleep(self, seconds: float) -> None:
        self.ending.wait(seconds)
        self.remaining()

    def briefly(self) -> Etcd:
        """For cleaning up. Its requests outlast this object's end, but only by a few seconds."""
        etcd = Etcd(self.connection, 2 * TIMEOUT)
        etcd.is_stopping = lambda: False
        return etcd

    def call(self, request: Callable[[Etcd3Client], T]) -> T:
        """A request that timed out may still take effect, so it must be safe to repeat."""
        shared = self.connection
        while True:
            member = shared.member
            url = shared.endpoints[member]
            try:
                if shared.user and not shared.logged_in:
                    self._log_in(self._client(url))
                return request(self._client(url))
            except (Etcd3Exception, requests.RequestException) as error:
                code, message = explain(error)
            self.remaining()
            if "lease not found" in message:
                raise Lost
            if "invalid auth token" in message or "auth store is old" in message:
                shared.logged_in = False
            elif "404 page not found" in message:
                raise Refused(f"{url.geturl()} has no JSON API; name a member, not a gRPC proxy")
            elif code in REFUSALS or "larger than max" in message:
                raise Refused(f"{url.geturl()} refused the request: {message}")
            else:
                log.warning("%s: %s", url.geturl(), message)
                shared.member = (member + 1) % len(shared.endpoints)
            self.sleep(PAUSE)

    def post(self, path: str, body: Json) -> Json:
        return self.call(lambda client: post(client, path, body))

    def read(self, request: Json) -> tuple[list[Json], int]:
        """The keys of a range request, and the revision at which they were read."""
        answer = self.post("kv/range", request)
        return answer.get("kvs", []), int(answer["header"]["revision"])

    def txn(self, conditions: list[Json], *operations: Json) -> bool:
        answer = self.post("kv/txn", {"compare": conditions, "success": operations})
        return bool(answer.get("succeeded"))

    def _client(self, url: SplitResult) -> Etcd3Client:
        timeout = min(TIMEOUT, self.remaining())
        host, port, http = url.hostname or "", url.port or 0, self.connection.http
        return Etcd3Client(host, port, url.scheme, timeout=timeout, api_path="/v3/", session=http)

    def _log_in(self, client: Etcd3Client) -> None:
        name, _, password = self.connection.user.partition(":")
        login = {"name": name, "password": password}
        # Leave out the old token, which the member might reject.
        answer = client.post(
            client.get_url("auth/authenticate"), json=login, headers={"Authorization": None}
        )
        self.connection.http.headers["Authorization"] = answer["token"]
        self.connection.logged_in = True
