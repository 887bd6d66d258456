"""Keeps a copy of the settings under a prefix, and prints it after each change."""

from cli import quote, run, say
from connect import Etcd
from follow import follow


def show(name: str) -> None:
    for settings, missed in follow(Etcd(), f"/examples/config/{name}/"):
        if missed:
            # The history was compacted. The settings are current, but earlier ones may be missing.
            say("missed")
        say("config", quote(settings))  # Apply the settings here.


if __name__ == "__main__":
    run({"NAME": show})
