import io.etcd.jetcd.options.GetOption;

/** Adds one to a counter while it holds a lock. */
public final class Lock {
  public static void main(String[] args) {
    if (args.length != 2) {
      Cli.usage("Lock NAME ID");
    }
    Cli.run(() -> increment(args[0], args[1]));
  }

  /** Throws Lost if the lock is lost. If only the write's answer was lost, the write happened. */
  static void increment(String name, String holder) throws InterruptedException {
    String counter = "/examples/data/" + name;
    try (var session = new Session()) { // Leaving the block releases the lock.
      var held = session.lock("/examples/lock/" + name + "/", holder);
      Cli.say("locked " + held.revision());

      var kvs = session.read(counter, GetOption.builder()).getKvs();
      String previous = kvs.isEmpty() ? "0" : Etcd.text(kvs.get(0).getValue()).split(" ", 2)[0];
      if (!previous.matches("\\d{1,18}")) {
        throw new Etcd.Refused(counter + " does not start with a number; delete it");
      }
      long count = Long.parseLong(previous) + 1;
      session.sleep(200); // Your work goes here.

      held.write(Etcd.put(counter, count + " " + holder + " " + held.revision()));
      Cli.say("wrote " + count);
    }
  }
}
