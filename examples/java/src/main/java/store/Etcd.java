package store;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.common.exception.EtcdException;
import io.etcd.jetcd.kv.GetResponse;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.PutOption;
import io.grpc.Status;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;

/** Repeats each request until it succeeds, or until a deadline. */
public class Etcd {
  public static final long TIMEOUT = 2000; // Milliseconds for one request to a member.
  static final long TIMEOUT_MAX = 8 * TIMEOUT;
  public static final long PAUSE = 200; // Milliseconds between two attempts.
  private static final Set<Status.Code> REFUSALS = Set.of(Status.Code.INVALID_ARGUMENT,
      Status.Code.PERMISSION_DENIED, Status.Code.FAILED_PRECONDITION, Status.Code.OUT_OF_RANGE);
  private static final long START = System.nanoTime();

  /** The settings or the request are wrong, so another attempt would not help. */
  public static final class Refused extends RuntimeException {
    private static final long serialVersionUID = 1;

    public Refused(String message) {
      super(message);
    }
  }

  /** The lease is ending, or another deadline has passed. */
  public static final class Lost extends RuntimeException {
    private static final long serialVersionUID = 1;

    Lost() {}
  }

  final Connection connection;

  /** In terms of {@link #now}. */
  volatile long deadline = Long.MAX_VALUE;

  public Etcd(Connection connection) {
    this.connection = connection;
  }

  /** For cleaning up. Its requests outlast this object's deadline, but only by a few seconds. */
  public Etcd briefly() {
    var brief = new Etcd(connection);
    brief.deadline = now() + 2 * TIMEOUT;
    return brief;
  }

  /** Milliseconds on the monotonic clock. */
  static long now() {
    return (System.nanoTime() - START) / 1_000_000;
  }

  /** The milliseconds until the deadline. Throws Lost after it. */
  public long remaining() {
    long milliseconds = deadline - now();
    if (milliseconds <= 0) {
      throw new Lost();
    }
    return milliseconds;
  }

  public void sleep(long milliseconds) throws InterruptedException {
    Thread.sleep(milliseconds);
    remaining();
  }

  /** A request that timed out may still take effect, so it must be safe to repeat. */
  public <T> T call(Function<Client, Future<T>> request) throws InterruptedException {
    while (true) {
      Connection.Member member = connection.member();
      long limit = Math.min(connection.timeout, remaining());
      try {
        T answer = request.apply(member.client()).get(limit, MILLISECONDS);
        connection.timeout = TIMEOUT;
        return answer;
      } catch (ExecutionException | TimeoutException | EtcdException
          | RejectedExecutionException e) {
        remaining();
        if (e instanceof TimeoutException) {
          connection.timeout = Math.min(2 * limit, TIMEOUT_MAX);
        }
        Throwable cause = e;
        while (cause.getCause() != null) {
          cause = cause.getCause();
        }
        String message = cause.getMessage() == null ? "no answer in time" : cause.getMessage();
        if (message.contains("lease not found")) {
          throw new Lost();
        } else if (message.contains("invalid auth token") || message.contains("store is old")) {
          // jetcd does not log in again to renew a lease, but a new client does.
          connection.replace(member, 0);
        } else if (REFUSALS.contains(Status.fromThrowable(cause).getCode())
            || message.contains("larger than max")) {
          throw new Refused(member.url() + " refused the request: " + message);
        } else {
          System.err.println(member.url() + ": " + message);
          connection.replace(member, 1);
        }
      }
      sleep(PAUSE);
    }
  }

  public GetResponse read(ByteSequence key, GetOption.Builder options) throws InterruptedException {
    return call(client -> client.getKVClient().get(key, options.build()));
  }

  public boolean txn(List<Cmp> conditions, Op... operations) throws InterruptedException {
    Cmp[] all = conditions.toArray(Cmp[]::new);
    return call(client -> client.getKVClient().txn().If(all).Then(operations).commit())
        .isSucceeded();
  }

  public static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }

  public static String text(ByteSequence bytes) {
    return bytes.toString(UTF_8);
  }

  /** Options to read the keys under a prefix, the oldest first. */
  public static GetOption.Builder byAge() {
    return GetOption.builder().isPrefix(true)
        .withSortField(GetOption.SortTarget.CREATE).withSortOrder(GetOption.SortOrder.ASCEND);
  }

  /** A comparison for {@link #txn}. A key that does not exist has the create revision 0. */
  public static Cmp createdAt(ByteSequence key, long revision) {
    return new Cmp(key, Cmp.Op.EQUAL, CmpTarget.createRevision(revision));
  }

  public static Op put(ByteSequence key, String value) {
    return put(key, value, 0);
  }

  public static Op put(ByteSequence key, String value, long lease) {
    return Op.put(key, bytes(value), PutOption.builder().withLeaseId(lease).build());
  }
}
