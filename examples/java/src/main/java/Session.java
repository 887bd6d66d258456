import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.op.Op;
import java.util.List;

/**
 * A lease with its own deadline, and a lock on top. The methods throw Lost once the lease may have
 * ended. The deadline is the TTL after the last confirmed renewal was <em>sent</em>. The cluster
 * counts from a later moment, so this program gives up before another can take over.
 */
final class Session extends Etcd implements AutoCloseable {
  private record Grant(long lease, long deadline) {}

  interface Work {
    void run(Session session) throws InterruptedException;
  }

  final long lease;
  private final Thread renewer;

  Session() throws InterruptedException {
    String setting = setting("LEASE_TTL", "10");
    if (!setting.matches("[1-9]\\d{0,8}")) {
      throw new Refused("LEASE_TTL must be a positive number of seconds, such as 10");
    }
    long ttl = Long.parseLong(setting);
    Grant grant = grant(ttl);
    if (grant.deadline() - now() < ttl * 1000 * 3 / 4) {
      grant = grant(ttl); // Connecting has used up much of the first lease, which just expires.
    }
    lease = grant.lease();
    deadline = grant.deadline();
    renewer = new Thread(() -> renew(ttl * 1000 / 3));
    renewer.setDaemon(true);
    renewer.start();
  }

  private Grant grant(long ttl) throws InterruptedException {
    return call(client -> {
      long sent = now();
      return client.getLeaseClient().grant(ttl)
          .thenApply(answer -> new Grant(answer.getID(), sent + answer.getTTL() * 1000));
    });
  }

  /** Repeats the work with a new lease whenever it returns or the lease is lost. */
  static void forever(Work work) throws InterruptedException {
    while (true) {
      try (var session = new Session()) {
        work.run(session);
      } catch (Lost e) {
        System.err.println("the lease is lost; starting again with a new one");
      }
    }
  }

  // jetcd's own keepAlive does not say when it sent a renewal, and fails when a JWT expires.
  private void renew(long interval) {
    try {
      while (true) {
        sleep(interval);
        deadline = call(client -> {
          long sent = now();
          return client.getLeaseClient().keepAliveOnce(lease)
              .thenApply(answer -> sent + answer.getTTL() * 1000);
        });
      }
    } catch (Lost | Refused | InterruptedException e) {
      deadline = 0;
    }
  }

  @Override
  public void close() {
    renewer.interrupt();
    var brief = new Etcd();
    brief.deadline = now() + 2 * TIMEOUT;
    try {
      brief.call(client -> client.getLeaseClient().revoke(lease));
    } catch (Lost e) {
      // The lease has ended, or no member answers and it expires by itself.
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  /** Waits until this session has the oldest key under a prefix, and holds it to its end. */
  Held lock(String prefix, String value) throws InterruptedException {
    String key = prefix + Long.toHexString(lease);
    txn(List.of(), put(key, value, lease)); // A repeated put keeps the create revision.
    while (true) {
      var answer = read(prefix, byAge().withKeysOnly(true));
      List<KeyValue> contenders = answer.getKvs();
      List<String> keys = contenders.stream().map(kv -> text(kv.getKey())).toList();
      int place = keys.indexOf(key);
      if (place < 0) {
        throw new Lost();
      } else if (place == 0) {
        return new Held(this, key, contenders.get(0).getCreateRevision());
      }
      // A release wakes only the next in line.
      Follow.await(this, keys.get(place - 1), false, answer.getHeader().getRevision());
    }
  }

  /** The revision is higher for each new holder. Give it to other systems as a fencing token. */
  record Held(Session session, String key, long revision) {
    /** Writes only while the lock is held. A paused program can miss its own deadline. */
    void write(Op... operations) throws InterruptedException {
      if (!session.txn(List.of(createdAt(key, revision)), operations)) {
        throw new Lost();
      }
    }
  }
}
