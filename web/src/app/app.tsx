// Decides what the window shows: a request for a session, the login form, or a page.
import { useEffect } from "preact/hooks";
import { connection, getJson, isLocked } from "../api/transport.ts";
import { RETRY_MS, useLoad } from "../lib/load.ts";
import { startSession, useSession } from "../lib/session.ts";
import { useStore } from "../lib/store.ts";
import { Failure, Loading } from "../ui/index.ts";
import { useIdentity } from "./identity.ts";
import { Layout } from "./layout.tsx";
import { Gate, LoginGate, SessionGate } from "./login.tsx";
import "./app.css";

export function App({ secret }: { secret: string | undefined }) {
  const start = useLoad(() => startSession(secret).then(() => true), []);
  const state = useStore(connection);
  const { user, visitor } = useSession();
  if (start.error) {
    return (
      <Gate title="The console cannot start">
        <Failure error={start.error} retry={start.reload} />
      </Gate>
    );
  }
  if (!start.data) return <Loading />;
  // Behind a gate the page stays mounted, so that its user loses no draft. Whoever logs in first
  // gets a new page.
  const isKept = !state.needsLogin || user !== "";
  return (
    <>
      {state.needsSession ? <SessionGate /> : state.needsLogin && <LoginGate />}
      <div hidden={isLocked(state)}>{isKept && <Connected key={visitor} />}</div>
    </>
  );
}

function Connected() {
  useIdentity();
  const { isDisconnected } = useStore(connection);
  useEffect(() => {
    if (!isDisconnected) return;
    // Any answer ends the disconnected state, and a failure leaves it as it is.
    const probe = () => void getJson("config.json").catch(() => undefined);
    const timer = setInterval(probe, RETRY_MS);
    return () => clearInterval(timer);
  }, [isDisconnected]);
  return <Layout isDisconnected={isDisconnected} />;
}
