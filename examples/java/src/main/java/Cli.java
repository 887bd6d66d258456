import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.logging.LogManager;
import store.Connection;
import store.Etcd;

/** What the programs need as commands: settings, output, signals and exit codes. */
final class Cli {
  private static final Gson JSON = new GsonBuilder().disableHtmlEscaping().create();
  private static final PrintStream OUT = new PrintStream(System.out, true, StandardCharsets.UTF_8);

  interface Command {
    void run() throws Exception;
  }

  static void say(String line) {
    OUT.println(line);
  }

  static String quote(Object value) {
    return JSON.toJson(value);
  }

  static void usage(String usage) {
    System.err.println("usage: " + usage);
    System.exit(2);
  }

  static Connection connect() {
    String endpoints = setting("ETCDCTL_ENDPOINTS", "127.0.0.1:2379").trim();
    return new Connection(List.of(endpoints.split(" *, *", -1)), setting("ETCDCTL_USER", ""),
        setting("ETCDCTL_CACERT", ""), setting("ETCDCTL_CERT", ""), setting("ETCDCTL_KEY", ""));
  }

  static long ttl() {
    String seconds = setting("LEASE_TTL", "10");
    if (!seconds.matches("[1-9]\\d{0,8}")) {
      throw new Etcd.Refused("LEASE_TTL must be a positive number of seconds, such as 10");
    }
    return Long.parseLong(seconds);
  }

  private static String setting(String name, String fallback) {
    String value = System.getenv(name);
    return value == null || value.isEmpty() ? fallback : value;
  }

  /** Runs a command and exits. SIGTERM and SIGINT interrupt it, so that it revokes its lease. */
  static void run(Command command) {
    // gRPC logs a stack trace if a client is closed while it connects. `Etcd` reports the failure.
    LogManager.getLogManager().reset();
    // Otherwise each new client adds a shutdown hook, which fails once SIGTERM has arrived.
    System.setProperty("vertx.disableFileCPResolving", "true");
    Thread main = Thread.currentThread();
    var finished = new CountDownLatch(1);
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      main.interrupt();
      try {
        finished.await(5 * Etcd.TIMEOUT, TimeUnit.MILLISECONDS);
      } catch (InterruptedException e) {
        Thread.currentThread().interrupt();
      }
    }));
    int status = 1;
    try {
      command.run();
      status = 0;
    } catch (Etcd.Refused e) {
      System.err.println(e.getMessage());
    } catch (Etcd.Lost e) {
      say("lost");
    } catch (InterruptedException e) {
      return; // The JVM is exiting already.
    } catch (Exception e) {
      e.printStackTrace();
    } finally {
      finished.countDown();
    }
    System.exit(status);
  }
}
