import store.Etcd;
import store.Session;

/** Works while it is the leader, and campaigns again when it no longer is. */
public final class Leader {
  public static void main(String[] args) {
    if (args.length != 2) {
      Cli.usage("Leader NAME ID");
    }
    Cli.run(() -> Session.forever(Cli.connect(), Cli.ttl(), s -> lead(s, args[0], args[1])));
  }

  static void lead(Session session, String name, String candidate) throws Exception {
    // An election is a lock whose value names the leader.
    var held = session.lock("/examples/leader/" + name + "/", candidate);
    Cli.say("leading " + held.revision());
    var key = Etcd.bytes("/examples/work/" + name);
    try {
      while (true) {
        // Your work goes here. It must stop when this thread is interrupted.
        held.write(Etcd.put(key, candidate + " " + held.revision()));
        session.sleep(200);
      }
    } finally {
      Cli.say("stopped"); // Before the session ends, which lets the next leader start.
    }
  }
}
