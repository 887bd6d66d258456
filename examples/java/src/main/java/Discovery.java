import io.etcd.jetcd.options.GetOption;
import java.util.List;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import store.Etcd;
import store.Follow;
import store.Session;

/** Registers an instance of a service, or spreads calls over the live instances. */
public final class Discovery {
  private volatile List<String> addresses = List.of();
  private int turn;

  public static void main(String[] args) {
    if (args.length == 3 && args[0].equals("register")) {
      // A lost lease takes the key with it, so register again with a new lease.
      Cli.run(() -> Session.forever(Cli.connect(), Cli.ttl(), s -> register(s, args[1], args[2])));
    } else if (args.length == 2 && args[0].equals("call")) {
      Cli.run(() -> new Discovery().call(args[1]));
    } else {
      Cli.usage("Discovery register NAME ADDRESS | Discovery call NAME");
    }
  }

  static void register(Session session, String name, String address) throws InterruptedException {
    var key = Etcd.bytes("/examples/services/" + name + "/" + address);
    session.txn(List.of(), Etcd.put(key, address, session.lease));
    Cli.say("registered");
    while (true) {
      var answer = session.read(key, GetOption.builder());
      if (answer.getKvs().isEmpty()) {
        return;
      }
      Follow.await(session, key, false, answer.getHeader().getRevision());
    }
  }

  void call(String name) throws InterruptedException {
    var timer = Executors.newSingleThreadScheduledExecutor();
    timer.scheduleWithFixedDelay(this::callNext, 0, 200, TimeUnit.MILLISECONDS);
    try {
      new Follow("/examples/services/" + name + "/",
          (instances, missed) -> addresses = List.copyOf(instances.values()))
          .run(new Etcd(Cli.connect()));
    } finally {
      timer.shutdown();
    }
  }

  private void callNext() {
    // While the cluster is unreachable, the last known instances stay in use.
    List<String> live = addresses;
    if (!live.isEmpty()) {
      turn = (turn + 1) % live.size();
      try {
        Cli.say("call " + Cli.quote(live.get(turn))); // Your request goes here.
      } catch (Throwable e) {
        System.err.println("the call failed: " + Cli.quote(e.toString()));
      }
    }
  }
}
