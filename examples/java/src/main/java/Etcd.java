import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import io.etcd.jetcd.common.exception.EtcdException;
import io.etcd.jetcd.kv.GetResponse;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.PutOption;
import io.grpc.Status;
import io.grpc.netty.GrpcSslContexts;
import io.netty.handler.ssl.SslContext;
import java.io.File;
import java.net.URI;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;
import javax.net.ssl.SSLException;

/**
 * Repeats each request until it succeeds, or until a deadline. The client has one member at a time,
 * because a client with several keeps sending requests to a frozen member.
 */
class Etcd {
  static final long TIMEOUT = 2000; // Milliseconds for one request. A frozen member sends no error.
  private static final long TIMEOUT_MAX = 8 * TIMEOUT;
  static final long PAUSE = 200; // Milliseconds between two attempts.
  private static final Set<Status.Code> REFUSALS = Set.of(Status.Code.INVALID_ARGUMENT,
      Status.Code.PERMISSION_DENIED, Status.Code.FAILED_PRECONDITION, Status.Code.OUT_OF_RANGE);
  private static final long START = System.nanoTime();

  static {
    // Otherwise each new client adds a shutdown hook, which fails once SIGTERM has arrived.
    System.setProperty("vertx.disableFileCPResolving", "true");
  }

  /** The settings or the request are wrong, so another attempt would not help. */
  static final class Refused extends RuntimeException {
    private static final long serialVersionUID = 1;

    Refused(String message) {
      super(message);
    }
  }

  /** The deadline has passed, or the lease has ended. */
  static final class Lost extends RuntimeException {
    private static final long serialVersionUID = 1;
  }

  /** The member in use, which all threads share. */
  record Member(int index, String url, Client client) {}

  private static Member current;
  private static SslContext tls;

  /** Longer at the start and after a timeout, so that a slow JVM can connect and log in. */
  private static volatile long timeout = TIMEOUT_MAX / 2;

  /** In terms of {@link #now}. */
  volatile long deadline = Long.MAX_VALUE;

  /** Milliseconds on the monotonic clock. */
  static long now() {
    return (System.nanoTime() - START) / 1_000_000;
  }

  /** The milliseconds until the deadline. Throws Lost after it. */
  long remaining() {
    long milliseconds = deadline - now();
    if (milliseconds <= 0) {
      throw new Lost();
    }
    return milliseconds;
  }

  void sleep(long milliseconds) throws InterruptedException {
    Thread.sleep(Math.min(milliseconds, remaining()));
    remaining();
  }

  /** A request that timed out may still take effect, so it must be safe to repeat. */
  <T> T call(Function<Client, Future<T>> request) throws InterruptedException {
    while (true) {
      Member member = member();
      long limit = Math.min(timeout, remaining());
      try {
        T answer = request.apply(member.client()).get(limit, MILLISECONDS);
        timeout = TIMEOUT;
        return answer;
      } catch (ExecutionException | TimeoutException | EtcdException
          | RejectedExecutionException e) {
        remaining();
        if (e instanceof TimeoutException) {
          timeout = Math.min(2 * limit, TIMEOUT_MAX);
        }
        Throwable cause = e;
        while (cause.getCause() != null) {
          cause = cause.getCause();
        }
        String message = cause.getMessage() == null ? "no answer in time" : cause.getMessage();
        if (message.contains("lease not found")) {
          throw new Lost();
        } else if (message.contains("invalid auth token") || message.contains("store is old")) {
          replace(member, 0); // jetcd does not log in again to renew a lease, but a new client does.
        } else if (REFUSALS.contains(Status.fromThrowable(cause).getCode())) {
          throw new Refused(member.url() + " refused the request: " + message);
        } else {
          System.err.println(member.url() + ": " + message);
          replace(member, 1);
        }
      }
      sleep(PAUSE);
    }
  }

  GetResponse read(String key, GetOption.Builder options) throws InterruptedException {
    return call(client -> client.getKVClient().get(bytes(key), options.build()));
  }

  boolean txn(List<Cmp> conditions, Op... operations) throws InterruptedException {
    Cmp[] all = conditions.toArray(Cmp[]::new);
    return call(client -> client.getKVClient().txn().If(all).Then(operations).commit())
        .isSucceeded();
  }

  static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }

  static String text(ByteSequence bytes) {
    return bytes.toString(UTF_8);
  }

  /** Options to read the keys under a prefix, the oldest first. */
  static GetOption.Builder byAge() {
    return GetOption.builder().isPrefix(true)
        .withSortField(GetOption.SortTarget.CREATE).withSortOrder(GetOption.SortOrder.ASCEND);
  }

  /** A comparison for {@link #txn}. A key that does not exist has the create revision 0. */
  static Cmp createdAt(String key, long revision) {
    return new Cmp(bytes(key), Cmp.Op.EQUAL, CmpTarget.createRevision(revision));
  }

  static Op put(String key, String value) {
    return put(key, value, 0);
  }

  static Op put(String key, String value, long lease) {
    return Op.put(bytes(key), bytes(value), PutOption.builder().withLeaseId(lease).build());
  }

  static String setting(String name, String fallback) {
    String value = System.getenv(name);
    return value == null || value.isEmpty() ? fallback : value;
  }

  static synchronized Member member() {
    if (current == null) {
      current = connect(0);
    }
    return current;
  }

  private static synchronized void replace(Member failed, int step) {
    if (current == failed) { // Otherwise another thread has seen the same failure.
      current = connect(failed.index() + step);
      failed.client().close();
    }
  }

  private static Member connect(int index) {
    String[] urls = setting("ETCDCTL_ENDPOINTS", "http://127.0.0.1:2379").trim().split(" *, *", -1);
    for (String url : urls) {
      if (!url.matches("https?://([\\w.-]+|\\[[\\p{XDigit}:]+]):\\d{1,5}/?")) {
        throw new Refused("ETCDCTL_ENDPOINTS must list URLs such as http://127.0.0.1:2379");
      }
    }
    String url = urls[index % urls.length];
    // With a `dns` target, TLS checks the certificate against this member's own name.
    ClientBuilder builder = Client.builder().target("dns:///" + URI.create(url).getAuthority())
        .maxInboundMessageSize(Integer.MAX_VALUE) // A watch that catches up can exceed 4 MiB.
        .waitForReady(false).retryMaxAttempts(0); // `call` does the retries.
    if (url.startsWith("https:")) {
      tls = tls == null ? readTls() : tls;
      builder.sslContext(tls);
    }
    String[] user = setting("ETCDCTL_USER", "").split(":", 2);
    if (!user[0].isEmpty()) {
      if (user.length < 2 || user[1].isEmpty()) {
        throw new Refused("ETCDCTL_USER must have the form name:password");
      }
      builder.user(bytes(user[0])).password(bytes(user[1]));
    }
    return new Member(index % urls.length, url, builder.build());
  }

  private static SslContext readTls() {
    String ca = setting("ETCDCTL_CACERT", "");
    String cert = setting("ETCDCTL_CERT", "");
    try {
      var builder = GrpcSslContexts.forClient();
      if (!ca.isEmpty()) {
        builder.trustManager(new File(ca));
      }
      if (!cert.isEmpty()) {
        builder.keyManager(new File(cert), new File(setting("ETCDCTL_KEY", cert)));
      }
      return builder.build();
    } catch (IllegalArgumentException | SSLException e) {
      throw new Refused(
          "check ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY (PKCS #8): " + e.getMessage());
    }
  }
}
