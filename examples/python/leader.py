"""Works while it is the leader, and campaigns again when it no longer is."""

from contextlib import suppress

from cli import run, say
from connect import Lost, put
from session import Session


def lead(session: Session, name: str, candidate: str) -> None:
    # An election is a lock whose value names the leader.
    held = session.lock(f"/examples/leader/{name}/", candidate)
    try:
        say("leading", held.revision)
        while True:
            # Your work goes here, in short steps. Both calls raise Lost at the deadline.
            held.write(put(f"/examples/work/{name}", f"{candidate} {held.revision}"))
            session.sleep(0.2)
    finally:
        say("stopped")  # Before the session ends, which lets the next leader start.


def campaign(name: str, candidate: str) -> None:
    while True:
        with suppress(Lost), Session() as session:
            lead(session, name, candidate)


if __name__ == "__main__":
    run({"NAME ID": campaign})
