import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.DeleteOption;
import java.util.List;

/** A queue that loses no element. */
public final class Queue {
  public static void main(String[] args) {
    if (args.length == 4 && args[0].equals("put")) {
      Cli.run(() -> store("/examples/queue/" + args[1] + "/", args[2], args[3]));
    } else if (args.length == 2 && args[0].equals("work")) {
      Cli.run(() -> Session.forever(session -> {
        while (true) {
          workOnce(session, "/examples/queue/" + args[1] + "/");
        }
      }));
    } else {
      Cli.usage("Queue put NAME ID VALUE | Queue work NAME");
    }
  }

  static void store(String queue, String id, String value) throws InterruptedException {
    String item = queue + "items/" + id;
    // If either key exists, an earlier attempt has stored the element.
    var isNew = List.of(Etcd.createdAt(item, 0), Etcd.createdAt(queue + "done/" + id, 0));
    new Etcd().txn(isNew, Etcd.put(item, value));
    Cli.say("stored");
  }

  static void workOnce(Session session, String queue) throws InterruptedException {
    String items = queue + "items/";
    String me = Long.toHexString(session.lease);
    var claims = session.read(queue + "claims/", Etcd.byAge());
    // A claim of this session is left from a request whose answer was lost, and is used again.
    List<String> taken = claims.getKvs().stream()
        .filter(kv -> kv.getLease() != session.lease).map(kv -> Etcd.text(kv.getKey())).toList();
    for (var kv : session.read(items, Etcd.byAge().withLimit(taken.size() + 1)).getKvs()) {
      String id = Etcd.text(kv.getKey()).substring(items.length());
      String item = items + id;
      String claim = queue + "claims/" + id;
      if (taken.contains(claim)) {
        continue;
      }
      // The element stays in the queue. If this worker dies, only its claim disappears.
      var free = List.of(Etcd.createdAt(item, kv.getCreateRevision()), Etcd.createdAt(claim, 0));
      var mine = List.of(new Cmp(Etcd.bytes(claim), Cmp.Op.EQUAL, CmpTarget.value(Etcd.bytes(me))));
      if (session.txn(free, Etcd.put(claim, me, session.lease)) || session.txn(mine)) {
        session.sleep(100); // Your work goes here. After a crash, another worker repeats it.
        Op result = Etcd.put(queue + "done/" + id, Etcd.text(kv.getValue()));
        if (session.txn(mine, delete(item), delete(claim), result)) {
          Cli.say("done " + Cli.quote(id));
        }
      }
      return;
    }
    Follow.await(session, queue, true, claims.getHeader().getRevision());
  }

  private static Op delete(String key) {
    return Op.delete(Etcd.bytes(key), DeleteOption.DEFAULT);
  }
}
