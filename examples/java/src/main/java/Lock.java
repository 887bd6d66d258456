import io.etcd.jetcd.options.GetOption;
import store.Etcd;
import store.Session;

/** Adds one to a counter while it holds a lock. */
public final class Lock {
  public static void main(String[] args) {
    if (args.length != 2) {
      Cli.usage("Lock NAME ID");
    }
    // The end of the session releases the lock.
    Cli.run(() -> Session.run(Cli.connect(), Cli.ttl(), s -> increment(s, args[0], args[1])));
  }

  /** Throws Lost if the lock is lost. If only the write's answer was lost, the write happened. */
  static void increment(Session session, String name, String holder) throws Exception {
    var counter = Etcd.bytes("/examples/data/" + name);
    var held = session.lock("/examples/lock/" + name + "/", holder);
    Cli.say("locked " + held.revision());

    var kvs = session.read(counter, GetOption.builder()).getKvs();
    String previous = kvs.isEmpty() ? "0" : Etcd.text(kvs.get(0).getValue()).split(" ", 2)[0];
    if (!previous.matches("\\d{1,18}")) {
      throw new Etcd.Refused(Etcd.text(counter) + " does not start with a number; delete it");
    }
    long count = Long.parseLong(previous) + 1;
    session.sleep(200); // Your work goes here. It must stop when this thread is interrupted.

    held.write(Etcd.put(counter, count + " " + holder + " " + held.revision()));
    Cli.say("wrote " + count);
  }
}
