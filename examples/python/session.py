"""A lease with its own deadline, and a lock on top. etcd3gw's own lock admits two holders."""

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Self

from etcd3gw.client import Etcd3Client

from connect import Connection, Etcd, Json, Lost, Refused, created_at, encode, log, post, put, under
from follow import wait

RESTART = 1.0  # Seconds between two sessions of `forever`.
CHECK = 0.1  # Seconds between two checks whether the program is stopping.


class Session(Etcd):
    """Renews a lease during a `with` block, and revokes it afterwards.

    When only a quarter of the TTL is certain to be left, the event `ending` is set, and the methods
    raise Lost. The TTL counts from when the last confirmed renewal was *sent*. The cluster counts
    from a later moment, so the work has that quarter to stop before another can take over.
    The event is also set when the program is stopping. The lease is then still renewed, because the
    work may need longer than the TTL to stop.
    """

    def __init__(self, connection: Connection, ttl: int) -> None:
        super().__init__(connection)
        self.ttl = ttl
        self._renewer = Etcd(connection)
        self._renewer.is_stopping = lambda: False

    def __enter__(self) -> Self:
        self.lease = self.call(lambda c: self._extend(c, "lease/grant", {"TTL": self.ttl}))
        for step in self._renew, lambda: self.sleep(min(CHECK, self.remaining())):
            threading.Thread(target=self._repeat, args=[step], daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.ending.set()
        self._renewer.ending.set()
        with suppress(Lost, Refused):  # The lease then expires by itself.
            self.briefly().post("lease/revoke", {"ID": self.lease})

    def _extend(self, client: Etcd3Client, path: str, body: Json) -> int:
        sent = time.monotonic()
        answer = post(client, path, body)
        if int(answer.get("TTL", 0)) <= 0:
            raise Lost
        self.deadline = self._renewer.deadline = sent + int(answer["TTL"]) * 3 / 4
        return int(answer["ID"])

    def _renew(self) -> None:
        self._renewer.sleep(self.ttl / 4)
        self._renewer.call(lambda c: self._extend(c, "lease/keepalive", {"ID": self.lease}))

    def _repeat(self, step: Callable[[], None]) -> None:
        with suppress(Lost, Refused):
            while True:
                step()
        self.ending.set()

    def lock(self, prefix: str, value: str) -> Held:
        """Waits until this session has the oldest key under a prefix, and holds it to its end."""
        key = f"{prefix}{self.lease:x}"
        self.txn([], put(key, value, self.lease))  # A repeated put keeps the create revision.
        by_age = {"sort_target": "CREATE", "sort_order": "ASCEND", "keys_only": True}
        while True:
            contenders, revision = self.read(under(prefix) | by_age)
            keys = [kv["key"] for kv in contenders]
            if encode(key) not in keys:
                raise Lost
            place = keys.index(encode(key))
            if place == 0:
                return Held(self, key, int(contenders[0]["create_revision"]))
            wait(self, {"key": keys[place - 1]}, revision)  # A release wakes only the next in line.


@dataclass
class Held:
    session: Session
    key: str
    revision: int  # Higher for each new holder. Give it to other systems as a fencing token.

    def write(self, *operations: Json) -> None:
        """Writes only while the lock is held. A paused program can miss its own deadline."""
        if not self.session.txn([created_at(self.key, self.revision)], *operations):
            raise Lost


def forever(connection: Connection, ttl: int, work: Callable[[Session], None]) -> None:
    """Repeats the work with a new lease whenever it returns or fails, until a refusal or a stop."""
    etcd = Etcd(connection)
    while True:
        try:
            with Session(connection, ttl) as session:
                work(session)
        except (Refused, KeyboardInterrupt):
            raise
        except BaseException as error:  # A library may call sys.exit.
            etcd.remaining()
            log.warning("starting again with a new lease after %r", error)
        etcd.sleep(RESTART)
