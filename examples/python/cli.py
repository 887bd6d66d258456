"""What the programs need as commands: arguments, output, signals and exit codes."""

import json
import signal
import sys
from collections.abc import Callable

from connect import Refused


def say(*words: object) -> None:
    print(*words, flush=True)


def quote(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True)


def run(commands: dict[str, Callable[..., None]]) -> None:
    """Runs the command whose usage, such as "put NAME VALUE", matches the arguments."""
    # SystemExit leaves the `with` blocks, which revoke their leases.
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    arguments = sys.argv[1:]
    for usage, command in commands.items():
        verbs = [word for word in usage.split() if word.islower()]
        if len(arguments) == len(usage.split()) and arguments[: len(verbs)] == verbs:
            try:
                return command(*arguments[len(verbs) :])
            except Refused as error:
                sys.exit(str(error))
    print("usage:", " | ".join(f"{sys.argv[0]} {usage}" for usage in commands), file=sys.stderr)
    sys.exit(2)
