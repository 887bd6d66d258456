"""Works while it is the leader, and campaigns again when it no longer is."""

from cli import connect, run, say, ttl
from connect import put
from session import Session, forever


def lead(session: Session, name: str, candidate: str) -> None:
    # An election is a lock whose value names the leader.
    held = session.lock(f"/examples/leader/{name}/", candidate)
    try:
        say("leading", held.revision)
        while True:
            # Your work goes here. It must stop when session.ending is set.
            held.write(put(f"/examples/work/{name}", f"{candidate} {held.revision}"))
            session.sleep(0.2)
    finally:
        say("stopped")  # Before the session ends, which lets the next leader start.


def campaign(name: str, candidate: str) -> None:
    forever(connect(), ttl(), lambda session: lead(session, name, candidate))


if __name__ == "__main__":
    run({"NAME ID": campaign})
