// Decides what the window shows: a request for a session, the login form, or a page.
import { useEffect } from "preact/hooks";
import { connection, getJson } from "../api/transport.ts";
import { RETRY_MS, useLoad } from "../lib/load.ts";
import { startSession, useSession } from "../lib/session.ts";
import { useStore } from "../lib/store.ts";
import { Failure, Loading } from "../ui/index.ts";
import { useIdentity } from "./identity.ts";
import { Layout } from "./layout.tsx";
import { ExpiredDialog, Gate, LoginForm, SessionHelp } from "./login.tsx";
import "./app.css";

export function App({ secret }: { secret: string | undefined }) {
  const start = useLoad(() => startSession(secret).then(() => true), []);
  const { needsSession, needsLogin } = useStore(connection);
  const { loginName } = useSession();
  if (start.error) {
    return (
      <Gate title="The console cannot start">
        <Failure error={start.error} retry={start.reload} />
      </Gate>
    );
  }
  if (!start.data) return <Loading />;
  if (needsSession) {
    return (
      <Gate title="Open a new link">
        <SessionHelp />
      </Gate>
    );
  }
  if (needsLogin && !loginName) {
    return (
      <Gate title="Log in">
        <LoginForm />
      </Gate>
    );
  }
  // The page stays mounted while a token is renewed, so that an unsaved edit is not lost.
  return (
    <>
      <Connected key={loginName} />
      {needsLogin && <ExpiredDialog />}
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
