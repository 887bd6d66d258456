"""Watches that neither hang nor skip a change. etcd3gw's own watch hangs after any failure."""

import json
import threading
from collections.abc import Generator, Iterator
from contextlib import closing, suppress
from itertools import groupby

import requests
from etcd3gw.client import Etcd3Client

from connect import PAUSE, Etcd, Json, Lost, Refused, decode, under

PROBE = 1.0  # Seconds between two checks that the watch's member still answers.
QUIET = 300.0  # Seconds of silence that end a watch, in case only its own connection is broken.
CHUNK = 1 << 26  # Bytes for one read at most. `iter_lines` copies a partial line at each read.


def watch(etcd: Etcd, keys: Json, after: int) -> Generator[Json]:
    """Yields the responses with changes after a revision. Ends at any failure or the deadline."""
    probe = {"key": keys["key"], "count_only": True}
    request = {"create_request": {**keys, "start_revision": after + 1}}

    def start(client: Etcd3Client) -> tuple[requests.Response, int]:
        member = etcd.connection.member
        url = client.get_url("watch")
        stream = client.session.post(url, json=request, stream=True, timeout=client.timeout)
        if stream.raw.connection and stream.raw.connection.sock:
            stream.raw.connection.sock.settimeout(QUIET)
        return stream, member

    def guard() -> None:
        # A member that is frozen or has no quorum just stays silent, but it fails a read.
        with suppress(Lost, Refused):
            while not ended.wait(PROBE) and etcd.connection.member == member:
                etcd.read(probe)
        with suppress(OSError, RuntimeError, ValueError):  # The stream may be closed already.
            stream.raw.shutdown()

    etcd.read({**keys, "count_only": True})  # Renews an expired token, and checks the permission.
    stream, member = etcd.call(start)
    ended = threading.Event()
    threading.Thread(target=guard, daemon=True).start()
    try:
        with stream, suppress(requests.RequestException, json.JSONDecodeError):
            for line in stream.iter_lines(chunk_size=CHUNK):
                response = json.loads(line or "{}").get("result", {})
                if "events" in response or "compact_revision" in response:
                    yield response
                if response.get("canceled"):
                    break
    finally:
        ended.set()
    etcd.sleep(PAUSE)


def wait(etcd: Etcd, keys: Json, after: int) -> None:
    """Returns when the keys may have changed after a revision. The caller reads them again."""
    with closing(watch(etcd, keys, after)) as responses:
        next(responses, None)


def follow(etcd: Etcd, prefix: str) -> Iterator[tuple[dict[str, str], bool]]:
    """Yields all keys under a prefix after each change, and whether changes may be missing."""

    def name(kv: Json) -> str:
        return decode(kv["key"]).removeprefix(prefix)

    compacted = False
    while True:
        kvs, revision = etcd.read(under(prefix))
        state = {name(kv): decode(kv.get("value", "")) for kv in kvs}
        yield dict(state), compacted
        compacted = False
        while not compacted:
            for response in watch(etcd, under(prefix), revision):
                compacted = "compact_revision" in response
                # The events of one transaction share a revision, and are shown together.
                events = response.get("events", [])
                for changed_at, group in groupby(events, lambda e: e["kv"]["mod_revision"]):
                    for event in group:
                        if event.get("type") == "DELETE":
                            state.pop(name(event["kv"]), None)
                        else:
                            state[name(event["kv"])] = decode(event["kv"].get("value", ""))
                    # The header's revision can be ahead of the events that have arrived.
                    revision = int(changed_at)
                    yield dict(state), False
