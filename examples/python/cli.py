"""What the programs need as commands: arguments, settings, output, signals and exit codes."""

import json
import os
import signal
import sys
from collections.abc import Callable

from connect import Connection, Lost, Refused

stop_signals: list[int] = []  # Those that have arrived.


def say(*words: object) -> None:
    print(*words, flush=True)


def quote(value: object) -> str:
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
    return text.encode(errors="backslashreplace").decode()  # Bytes that are not UTF-8.


def connect() -> Connection:
    endpoints = (os.getenv("ETCDCTL_ENDPOINTS") or "127.0.0.1:2379").replace(" ", "").split(",")
    settings = (os.getenv(f"ETCDCTL_{name}", "") for name in ("USER", "CACERT", "CERT", "KEY"))
    return Connection(endpoints, *settings, is_stopping=lambda: bool(stop_signals))


def ttl() -> int:
    seconds = os.getenv("LEASE_TTL") or "10"
    if not seconds.isdecimal() or int(seconds) == 0:
        raise Refused("LEASE_TTL must be a positive number of seconds, such as 10")
    return int(seconds)


def stop(number: int, _: object) -> None:
    # The work gets its notice, and requests raise Lost. An exception from here would release a lock
    # while the work's threads and child processes still run.
    stop_signals.append(number)
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # A further Ctrl-C ends the program at once.


def run(commands: dict[str, Callable[..., None]]) -> None:
    """Runs the command whose usage, such as "put NAME VALUE", matches the arguments."""
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, stop)
    arguments = sys.argv[1:]
    for usage, command in commands.items():
        verbs = [word for word in usage.split() if word.islower()]
        if len(arguments) == len(usage.split()) and arguments[: len(verbs)] == verbs:
            try:
                return command(*arguments[len(verbs) :])
            except Refused as error:
                sys.exit(str(error))
            except Lost:
                sys.exit(128 + stop_signals[0] if stop_signals else "the lease is lost")
    print("usage:", " | ".join(f"{sys.argv[0]} {usage}" for usage in commands), file=sys.stderr)
    sys.exit(2)
