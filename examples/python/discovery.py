"""Registers an instance of a service, or spreads calls over the live instances."""

import itertools
import threading
import time

from cli import connect, quote, run, say, ttl
from connect import Etcd, encode, log, put
from follow import follow, wait
from session import Session, forever


def register(name: str, address: str) -> None:
    key = f"/examples/services/{name}/{address}"

    def stay_listed(session: Session) -> None:
        session.txn([], put(key, address, session.lease))
        say("registered")
        while True:
            kvs, revision = session.read({"key": encode(key)})
            if not kvs:
                return
            wait(session, {"key": encode(key)}, revision)

    forever(connect(), ttl(), stay_listed)  # A lost lease takes the key with it.


def call(name: str) -> None:
    addresses: list[str] = []

    def call_in_turn() -> None:
        for turn in itertools.count():
            # While the cluster is unreachable, the last known instances stay in use.
            if live := addresses:
                try:
                    say("call", quote(live[turn % len(live)]))  # Your request goes here.
                except BaseException as error:
                    log.warning("the call failed: %r", error)
            time.sleep(0.2)

    threading.Thread(target=call_in_turn, daemon=True).start()
    for instances, _ in follow(Etcd(connect()), f"/examples/services/{name}/"):
        addresses = sorted(instances.values())


if __name__ == "__main__":
    run({"register NAME ADDRESS": register, "call NAME": call})
