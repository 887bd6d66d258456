"""A queue that loses no element. A file named queue.py would hide Python's own module."""

from contextlib import suppress

from cli import connect, quote, run, say, ttl
from connect import PAUSE, Etcd, Lost, Refused, created_at, decode, delete, encode, log, put, under
from follow import wait
from session import Session, forever

ATTEMPTS_MAX = 5  # The pauses between them last 2, 4, 8 and 16 seconds.
ERROR_MAX = 500  # Characters of an error that are stored.
ROOM = 4096  # Bytes for that error, and for the rest of a worker's transaction.


def process(session: Session, element: str, value: str) -> None:
    session.sleep(0.1)  # Your work goes here. It must stop when session.ending is set.


def store(name: str, element: str, value: str) -> None:
    keys = [f"/examples/queue/{name}/{kind}/{element}" for kind in ("items", "done", "failed")]
    # If one of the keys exists, the element was stored before. The last key never exists. It makes
    # this request larger than any of a worker, so the cluster refuses what could not be finished.
    absent = [created_at(key, 0) for key in [*keys, keys[0] * 3 + " " * ROOM]]
    Etcd(connect()).txn(absent, put(keys[0], value))
    say("stored")


def attempt(session: Session, queue: str, element: str) -> None:
    kinds = "items", "claims", "attempts", "done", "failed", "errors"
    item, claim, attempts, done, failed, errors = (f"{queue}{kind}/{element}" for kind in kinds)
    kvs, counts = (session.read({"key": encode(key)})[0] for key in (item, attempts))
    if not kvs:
        return
    value, me = decode(kvs[0].get("value", "")), f"{session.lease:x}"
    count = decode(counts[0].get("value", "")) if counts else ""
    number = int(count) + 1 if count.isdecimal() else 1
    free = [created_at(item, int(kvs[0]["create_revision"])), created_at(claim, 0)]
    mine = [{"key": encode(claim), "target": "VALUE", "value": encode(me)}]
    try:
        # The element stays in the queue. The attempt is counted first, in case it kills the worker.
        claimed = session.txn(free, put(claim, me, session.lease), put(attempts, str(number)))
        if not claimed and not session.txn(mine):
            return
        error = "its workers crashed or were cut off"
        if number <= ATTEMPTS_MAX:
            try:
                process(session, element, value)
                error = ""
            except BaseException as cause:  # A library may call sys.exit.
                session.remaining()
                error = repr(cause)[:ERROR_MAX]
                log.warning("attempt %d at %s failed: %s", number, quote(element), quote(error))
        if error and number < ATTEMPTS_MAX:
            # The claim moves to a lease that nobody renews, and so ends after the pause.
            pause = int(session.post("lease/grant", {"TTL": 2**number})["ID"])
            session.txn(mine, put(claim, "", pause))
            return session.sleep(PAUSE)
        result = [put(failed, value), put(errors, error)] if error else [put(done, value)]
        if session.txn(mine, delete(item), delete(claim), delete(attempts), *result):
            say("failed" if error else "done", quote(element))
    except BaseException:
        with suppress(Lost, Refused):  # A clean stop is no attempt.
            session.briefly().txn(mine, put(attempts, str(number - 1)))
        raise


def work(session: Session, queue: str) -> None:
    items, claims = f"{queue}items/", f"{queue}claims/"
    while True:
        kvs, revision = session.read(under(claims))
        # A claim of this session is left from a request whose answer was lost, and is used again.
        others = (kv for kv in kvs if int(kv.get("lease", 0)) != session.lease)
        taken = {decode(kv["key"]).removeprefix(claims) for kv in others}
        oldest = {"sort_target": "CREATE", "sort_order": "ASCEND", "limit": len(taken) + 1}
        for kv in session.read(under(items) | oldest | {"keys_only": True})[0]:
            if (element := decode(kv["key"]).removeprefix(items)) not in taken:
                attempt(session, queue, element)
                break
        else:
            wait(session, under(queue), revision)


def serve(name: str) -> None:
    forever(connect(), ttl(), lambda session: work(session, f"/examples/queue/{name}/"))


if __name__ == "__main__":
    run({"put NAME ID VALUE": store, "work NAME": serve})
