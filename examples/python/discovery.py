"""Registers an instance of a service, or spreads calls over the live instances."""

import itertools
import threading
import time
from contextlib import suppress

from cli import quote, run, say
from connect import Etcd, Lost, encode, put
from follow import follow, wait
from session import Session


def register(name: str, address: str) -> None:
    key = f"/examples/services/{name}/{address}"
    while True:  # A lost lease takes the key with it, so register again with a new lease.
        with suppress(Lost), Session() as session:
            session.txn([], put(key, address, session.lease))
            say("registered")
            while True:
                kvs, revision = session.read({"key": encode(key)})
                if not kvs:
                    break
                wait(session, {"key": encode(key)}, revision)


def call(name: str) -> None:
    addresses: list[str] = []

    def call_in_turn() -> None:
        for turn in itertools.count():
            # While the cluster is unreachable, the last known instances stay in use.
            if live := addresses:
                say("call", quote(live[turn % len(live)]))  # Your request goes here.
            time.sleep(0.2)

    threading.Thread(target=call_in_turn, daemon=True).start()
    for instances, _ in follow(Etcd(), f"/examples/services/{name}/"):
        addresses = sorted(instances.values())


if __name__ == "__main__":
    run({"register NAME ADDRESS": register, "call NAME": call})
