package store;

import static store.Etcd.bytes;

import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import io.grpc.netty.GrpcSslContexts;
import io.netty.handler.ssl.SslContext;
import java.io.File;
import java.net.URI;
import java.util.List;
import javax.net.ssl.SSLException;
import store.Etcd.Refused;

/**
 * The member in use, which threads may share. The client has one member at a time, because a client
 * with several keeps sending requests to a frozen member.
 */
public final class Connection implements AutoCloseable {
  record Member(int index, String url, Client client) {}

  /** Longer at the start and after a timeout, so that a slow JVM can connect and log in. */
  volatile long timeout = Etcd.TIMEOUT_MAX / 2;

  private final List<String> urls;
  private final String[] login;
  private final SslContext tls;
  private Member current;

  /** The user is "name:password", and the other three are files for TLS. Each may be empty. */
  public Connection(List<String> endpoints, String user, String ca, String cert, String key) {
    String scheme = ca.isEmpty() && cert.isEmpty() ? "http://" : "https://";
    urls = endpoints.stream().map(url -> url.contains("://") ? url : scheme + url).toList();
    for (String url : urls) {
      if (!url.matches("https?://([\\w.-]+|\\[[\\p{XDigit}:]+]):\\d{1,5}/?")) {
        throw new Refused("each endpoint must have a form such as 127.0.0.1:2379");
      }
    }
    login = user.split(":", 2);
    if (!login[0].isEmpty() && (login.length < 2 || login[1].isEmpty())) {
      throw new Refused("the user must have the form name:password");
    }
    tls = urls.stream().anyMatch(url -> url.startsWith("https:")) ? readTls(ca, cert, key) : null;
    current = connect(0);
  }

  synchronized Member member() {
    return current;
  }

  synchronized void replace(Member failed, int step) {
    if (current == failed) { // Otherwise another thread has seen the same failure.
      current = connect((failed.index() + step) % urls.size());
      failed.client().close();
    }
  }

  @Override
  public void close() {
    member().client().close();
  }

  private Member connect(int index) {
    String url = urls.get(index);
    // With a `dns` target, TLS checks the certificate against this member's own name.
    ClientBuilder builder = Client.builder().target("dns:///" + URI.create(url).getAuthority())
        .maxInboundMessageSize(Integer.MAX_VALUE) // A watch that catches up can exceed 4 MiB.
        .waitForReady(false).retryMaxAttempts(0); // `call` does the retries.
    if (url.startsWith("https:")) {
      builder.sslContext(tls);
    }
    if (!login[0].isEmpty()) {
      builder.user(bytes(login[0])).password(bytes(login[1]));
    }
    return new Member(index, url, builder.build());
  }

  private static SslContext readTls(String ca, String cert, String key) {
    try {
      var builder = GrpcSslContexts.forClient();
      if (!ca.isEmpty()) {
        builder.trustManager(new File(ca));
      }
      if (!cert.isEmpty()) {
        builder.keyManager(new File(cert), new File(key.isEmpty() ? cert : key));
      }
      return builder.build();
    } catch (IllegalArgumentException | SSLException e) {
      throw new Refused("check the CA, the certificate and its key (PKCS #8): " + e.getMessage());
    }
  }
}
