import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.logging.LogManager;

/** What the programs need as commands: output, signals and exit codes. */
final class Cli {
  private static final Gson JSON = new GsonBuilder().disableHtmlEscaping().create();
  private static final PrintStream OUT = new PrintStream(System.out, true, StandardCharsets.UTF_8);

  interface Command {
    void run() throws InterruptedException;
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

  /** Runs a command and exits. SIGTERM and SIGINT interrupt it, so that it revokes its lease. */
  static void run(Command command) {
    // gRPC logs a stack trace if a client is closed while it connects. `Etcd` reports the failure.
    LogManager.getLogManager().reset();
    Thread main = Thread.currentThread();
    var finished = new CountDownLatch(1);
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      main.interrupt();
      try {
        finished.await(3 * Etcd.TIMEOUT, TimeUnit.MILLISECONDS);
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
    } finally {
      finished.countDown();
    }
    System.exit(status);
  }
}
