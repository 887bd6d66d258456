"""A lease with its own deadline, and a lock on top. etcd3gw's own lock admits two holders."""

import os
import threading
import time
from contextlib import suppress
from dataclasses import dataclass
from typing import Self

from etcd3gw.client import Etcd3Client

from connect import TIMEOUT, Etcd, Json, Lost, Refused, created_at, encode, post, put, under
from follow import wait


class Session(Etcd):
    """Renews a lease during a `with` block. Its methods raise Lost once the lease may have ended.

    The deadline is the TTL after the last confirmed renewal was *sent*. The cluster counts from a
    later moment, so this program gives up before another can take over.
    """

    def __enter__(self) -> Self:
        ttl = os.getenv("LEASE_TTL") or "10"
        if not ttl.isdecimal() or int(ttl) == 0:
            raise Refused("LEASE_TTL must be a positive number of seconds, such as 10")
        self._closed = threading.Event()
        self.lease = self.call(lambda client: self._extend(client, "lease/grant", {"TTL": ttl}))
        threading.Thread(target=self._renew, args=[int(ttl) / 3], daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._closed.set()
        self.deadline = 0
        with suppress(Lost):  # If no member answers, the lease expires by itself.
            Etcd(time.monotonic() + 2 * TIMEOUT).post("lease/revoke", {"ID": self.lease})

    def _extend(self, client: Etcd3Client, path: str, body: Json) -> int:
        sent = time.monotonic()
        answer = post(client, path, body)
        if int(answer.get("TTL", 0)) <= 0:
            raise Lost
        self.deadline = sent + int(answer["TTL"])
        return int(answer["ID"])

    def _renew(self, interval: float) -> None:
        with suppress(Lost, Refused):
            while not self._closed.wait(interval):
                self.call(lambda c: self._extend(c, "lease/keepalive", {"ID": self.lease}))
        self.deadline = 0

    def lock(self, prefix: str, value: str) -> "Held":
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
