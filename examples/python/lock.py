"""Adds one to a counter while it holds a lock."""

import sys

from cli import connect, run, say, stop_signals, ttl
from connect import Lost, Refused, decode, encode, put
from session import Session


def increment(name: str, holder: str) -> None:
    counter = f"/examples/data/{name}"
    try:
        with Session(connect(), ttl()) as session:  # Leaving the block releases the lock.
            held = session.lock(f"/examples/lock/{name}/", holder)
            say("locked", held.revision)

            kvs, _ = session.read({"key": encode(counter)})
            previous = decode(kvs[0].get("value", "")).split(" ")[0] if kvs else "0"
            if not previous.isdecimal():
                raise Refused(f"{counter} does not start with a number; delete it")
            count = int(previous) + 1
            session.sleep(0.2)  # Your work goes here. It must stop when session.ending is set.

            held.write(put(counter, f"{count} {holder} {held.revision}"))
            say("wrote", count)
    except Lost:
        if stop_signals:
            raise
        # If only the answer to the write was lost, the write has still happened.
        say("lost")
        sys.exit(1)


if __name__ == "__main__":
    run({"NAME ID": increment})
