import static store.Etcd.bytes;
import static store.Etcd.createdAt;
import static store.Etcd.put;
import static store.Etcd.text;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.DeleteOption;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.PutOption;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import store.Etcd;
import store.Follow;
import store.Session;

/** A queue that loses no element. */
public record Queue(String prefix) {
  private static final int ATTEMPTS_MAX = 5; // The pauses between them last 2, 4, 8 and 16 seconds.
  private static final int ERROR_MAX = 500; // Characters of an error that are stored.
  private static final int ROOM = 4096; // Bytes for that error and the rest of a worker's request.

  public static void main(String[] args) {
    if (args.length == 4 && args[0].equals("put")) {
      Cli.run(() -> new Queue("/examples/queue/" + args[1] + "/").store(bytes(args[2]), args[3]));
    } else if (args.length == 2 && args[0].equals("work")) {
      var queue = new Queue("/examples/queue/" + args[1] + "/");
      Cli.run(() -> Session.forever(Cli.connect(), Cli.ttl(), queue::work));
    } else {
      Cli.usage("Queue put NAME ID VALUE | Queue work NAME");
    }
  }

  static void process(Session session, String id, String value) throws Exception {
    session.sleep(100); // Your work goes here. It must stop when this thread is interrupted.
  }

  void store(ByteSequence id, String value) throws InterruptedException {
    // If one of the keys exists, the element was stored before. The last key never exists. It makes
    // this request larger than any of a worker, so the cluster refuses what could not be finished.
    var padding = bytes(text(key("items", id)).repeat(3) + " ".repeat(ROOM));
    var absent = Stream.of(key("items", id), key("done", id), key("failed", id), padding)
        .map(key -> createdAt(key, 0)).toList();
    new Etcd(Cli.connect()).txn(absent, put(key("items", id), value));
    Cli.say("stored");
  }

  void work(Session session) throws InterruptedException {
    var items = bytes(prefix + "items/");
    while (true) {
      var claims = session.read(bytes(prefix + "claims/"), Etcd.byAge());
      // A claim of this session is left from a request whose answer was lost, and is used again.
      var taken = claims.getKvs().stream()
          .filter(kv -> kv.getLease() != session.lease).map(kv -> kv.getKey()).toList();
      var oldest = session.read(items, Etcd.byAge().withKeysOnly(true).withLimit(taken.size() + 1))
          .getKvs().stream().map(kv -> kv.getKey().substring(items.size()))
          .filter(id -> !taken.contains(key("claims", id))).findFirst();
      if (oldest.isPresent()) {
        attempt(session, oldest.get());
      } else {
        Follow.await(session, bytes(prefix), true, claims.getHeader().getRevision());
      }
    }
  }

  private void attempt(Session session, ByteSequence id) throws InterruptedException {
    var item = key("items", id);
    var claim = key("claims", id);
    var attempts = key("attempts", id);
    var kvs = session.read(item, GetOption.builder()).getKvs();
    if (kvs.isEmpty()) {
      return;
    }
    var value = kvs.get(0).getValue();
    int number = 1 + session.read(attempts, GetOption.builder()).getKvs().stream()
        .map(kv -> text(kv.getValue())).filter(count -> count.matches("\\d{1,9}"))
        .mapToInt(Integer::parseInt).sum();
    String me = Long.toHexString(session.lease);
    var free = List.of(createdAt(item, kvs.get(0).getCreateRevision()), createdAt(claim, 0));
    var mine = List.of(new Cmp(claim, Cmp.Op.EQUAL, CmpTarget.value(bytes(me))));
    try {
      // The element stays in the queue. The attempt is counted first, in case it kills the worker.
      if (!session.txn(free, put(claim, me, session.lease), put(attempts, "" + number))
          && !session.txn(mine)) {
        return;
      }
      String error = "its workers crashed or were cut off";
      if (number <= ATTEMPTS_MAX) {
        try {
          process(session, text(id), text(value));
          error = null;
        } catch (Throwable e) {
          session.remaining();
          error = String.format("%." + ERROR_MAX + "s", e);
          System.err.printf("attempt %d at %s failed: %s%n",
              number, Cli.quote(text(id)), Cli.quote(error));
        }
      }
      if (error != null && number < ATTEMPTS_MAX) {
        // The claim moves to a lease that nobody renews, and so ends after the pause.
        long pause = session.call(client -> client.getLeaseClient().grant(1L << number)).getID();
        session.txn(mine, put(claim, "", pause));
        session.sleep(Etcd.PAUSE);
        return;
      }
      String kind = error == null ? "done" : "failed";
      var finish = new ArrayList<Op>(List.of(Op.put(key(kind, id), value, PutOption.DEFAULT)));
      Stream.of(item, claim, attempts).forEach(k -> finish.add(Op.delete(k, DeleteOption.DEFAULT)));
      if (error != null) {
        finish.add(put(key("errors", id), error));
      }
      if (session.txn(mine, finish.toArray(Op[]::new))) {
        Cli.say(kind + " " + Cli.quote(text(id)));
      }
    } catch (Etcd.Lost | Etcd.Refused | InterruptedException e) {
      Thread.interrupted();
      session.briefly().txn(mine, put(attempts, "" + (number - 1))); // A clean stop is no attempt.
      throw e;
    }
  }

  private ByteSequence key(String kind, ByteSequence id) {
    return bytes(prefix + kind + "/").concat(id);
  }
}
