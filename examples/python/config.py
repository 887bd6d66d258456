"""Keeps a copy of the settings under a prefix, and prints it after each change."""

from cli import connect, quote, run, say
from connect import Etcd, log
from follow import follow


def show(name: str) -> None:
    for settings, missed in follow(Etcd(connect()), f"/examples/config/{name}/"):
        if missed:
            # The history was compacted. The settings are current, but earlier ones may be missing.
            say("missed")
        try:
            say("config", quote(settings))  # Apply the settings here.
        except BaseException as error:
            log.warning("the settings were not applied: %r", error)


if __name__ == "__main__":
    run({"NAME": show})
