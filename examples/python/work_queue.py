"""A queue that loses no element. A file named queue.py would hide Python's own module."""

from contextlib import suppress

from cli import quote, run, say
from connect import Etcd, Lost, created_at, decode, delete, encode, put, under
from follow import wait
from session import Session


def store(name: str, element: str, value: str) -> None:
    item, done = (f"/examples/queue/{name}/{kind}/{element}" for kind in ("items", "done"))
    # If either key exists, an earlier attempt has stored the element.
    Etcd().txn([created_at(item, 0), created_at(done, 0)], put(item, value))
    say("stored")


def work_once(session: Session, queue: str) -> None:
    items, claims, me = f"{queue}items/", f"{queue}claims/", f"{session.lease:x}"
    kvs, revision = session.read(under(claims))
    # A claim of this session is left from a request whose answer was lost, and is used again.
    taken = {decode(kv["key"]) for kv in kvs if int(kv.get("lease", 0)) != session.lease}
    oldest = {"sort_target": "CREATE", "sort_order": "ASCEND", "limit": len(taken) + 1}
    for kv in session.read(under(items) | oldest)[0]:
        element = decode(kv["key"]).removeprefix(items)
        item, claim = items + element, claims + element
        if claim in taken:
            continue
        # The element stays in the queue. If this worker dies, only its claim disappears.
        unclaimed = [created_at(item, int(kv["create_revision"])), created_at(claim, 0)]
        mine = [{"key": encode(claim), "target": "VALUE", "value": encode(me)}]
        if session.txn(unclaimed, put(claim, me, session.lease)) or session.txn(mine):
            session.sleep(0.1)  # Your work goes here. After a crash, another worker repeats it.
            result = put(f"{queue}done/{element}", decode(kv.get("value", "")))
            if session.txn(mine, delete(item), delete(claim), result):
                say("done", quote(element))
        return
    wait(session, under(queue), revision)


def work(name: str) -> None:
    while True:
        with suppress(Lost), Session() as session:
            while True:
                work_once(session, f"/examples/queue/{name}/")


if __name__ == "__main__":
    run({"put NAME ID VALUE": store, "work NAME": work})
