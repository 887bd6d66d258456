package store;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.op.Op;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;

/**
 * A lease with its own deadline, and a lock on top. When only a quarter of the TTL is certain to be
 * left, the work's thread is interrupted, and the methods throw Lost. The TTL counts from when the
 * last confirmed renewal was <em>sent</em>. The cluster counts from a later moment, so the work has
 * that quarter to stop before another can take over.
 */
public final class Session extends Etcd {
  private static final long RESTART = 1000; // Milliseconds between two sessions of `forever`.

  private record Grant(long lease, long deadline) {}

  public interface Work {
    void run(Session session) throws Exception;
  }

  public final long lease;
  private final CompletableFuture<Void> ending = new CompletableFuture<>();

  private Session(Connection connection, long ttl) throws InterruptedException {
    super(connection);
    Grant grant = grant(ttl);
    if (grant.deadline() - now() < ttl * 1000 / 2) {
      grant = grant(ttl); // Connecting has used up much of the first lease, which just expires.
    }
    lease = grant.lease();
    deadline = grant.deadline();
  }

  /**
   * Runs the work on a thread of its own, with a lease of a number of seconds, which is revoked
   * after the work. Fails if the work fails. Interrupting the caller interrupts the work. The lease
   * is then still renewed, because the work may need longer than the TTL to stop.
   */
  public static void run(Connection connection, long ttl, Work work) throws Exception {
    var session = new Session(connection, ttl);
    var returned = new CompletableFuture<Void>();
    var worker = new Thread(() -> {
      try {
        work.run(session);
        session.ending.complete(null);
      } catch (Throwable e) {
        session.ending.completeExceptionally(e);
      }
      returned.complete(null);
    });
    var renewer = new Thread(() -> session.renew(ttl * 1000 / 4));
    renewer.start();
    worker.start();
    try {
      session.awaitEnding();
    } finally {
      synchronized (session) { // The work gets the interruption before Lost.
        session.ending.complete(null);
        worker.interrupt();
      }
      returned.join();
      renewer.interrupt();
      try {
        session.briefly().call(client -> client.getLeaseClient().revoke(session.lease));
      } catch (Lost | Refused e) {
        // The lease has ended, or it expires by itself.
      }
    }
  }

  /** Repeats the work with a new lease whenever it returns or fails, until a refusal. */
  public static void forever(Connection connection, long ttl, Work work)
      throws InterruptedException {
    while (true) {
      try {
        run(connection, ttl, work);
      } catch (Refused | InterruptedException e) {
        throw e;
      } catch (Throwable e) {
        System.err.println("starting again with a new lease after " + e);
      }
      Thread.sleep(RESTART);
    }
  }

  @Override
  public synchronized long remaining() {
    if (ending.isDone()) {
      throw new Lost();
    }
    return super.remaining();
  }

  private void awaitEnding() throws Exception {
    while (true) {
      try {
        ending.get(super.remaining(), MILLISECONDS);
        return;
      } catch (TimeoutException e) {
        // A renewal may have moved the deadline.
      } catch (ExecutionException e) {
        throw e.getCause() instanceof RuntimeException cause ? cause : e;
      }
    }
  }

  private Grant grant(long ttl) throws InterruptedException {
    return call(client -> {
      long sent = now();
      return client.getLeaseClient().grant(ttl)
          .thenApply(answer -> new Grant(answer.getID(), sent + answer.getTTL() * 1000 * 3 / 4));
    });
  }

  // jetcd's own keepAlive does not say when it sent a renewal, and fails when a JWT expires.
  private void renew(long interval) {
    var renewer = new Etcd(connection); // Unlike the session, it goes on after the notice.
    try {
      while (true) {
        renewer.deadline = deadline;
        renewer.sleep(interval);
        deadline = renewer.call(client -> {
          long sent = now();
          return client.getLeaseClient().keepAliveOnce(lease)
              .thenApply(answer -> sent + answer.getTTL() * 1000 * 3 / 4);
        });
      }
    } catch (Lost | Refused | InterruptedException e) {
      ending.completeExceptionally(new Lost());
    }
  }

  /** Waits until this session has the oldest key under a prefix, and holds it to its end. */
  public Held lock(String prefix, String value) throws InterruptedException {
    var key = bytes(prefix + Long.toHexString(lease));
    txn(List.of(), put(key, value, lease)); // A repeated put keeps the create revision.
    while (true) {
      var answer = read(bytes(prefix), byAge().withKeysOnly(true));
      List<KeyValue> contenders = answer.getKvs();
      List<ByteSequence> keys = contenders.stream().map(KeyValue::getKey).toList();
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
  public record Held(Session session, ByteSequence key, long revision) {
    /** Writes only while the lock is held. A paused program can miss its own deadline. */
    public void write(Op... operations) throws InterruptedException {
      if (!session.txn(List.of(createdAt(key, revision)), operations)) {
        throw new Lost();
      }
    }
  }
}
