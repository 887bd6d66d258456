import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.options.WatchOption;
import java.util.Scanner;
import java.util.concurrent.TimeUnit;

/** Drives jetcd; see clients_long_test.go. */
public class Driver {
  static ByteSequence bytes(String text) {
    return ByteSequence.from(text.getBytes());
  }

  static void say(String kind, Object what) {
    System.out.println(kind + " " + what.toString().replace('\n', ' '));
  }

  public static void main(String[] args) {
    var builder = Client.builder().target("ip:///" + args[0]);
    if (!args[1].isEmpty()) {
      builder.user(bytes("root")).password(bytes(args[1]));
    }
    var client = builder.build();
    var key = bytes(args[2]);
    client.getWatchClient().watch(key, WatchOption.builder().withRevision(1).build(),
        response -> response.getEvents().forEach(event -> say("event", event.getKeyValue().getValue().size())),
        (Throwable error) -> say("watch-error", error));
    for (var input = new Scanner(System.in); input.hasNextInt(); ) {
      try {
        client.getKVClient().put(key, bytes("v".repeat(input.nextInt()))).get(20, TimeUnit.SECONDS);
        say("read", client.getKVClient().get(key).get(20, TimeUnit.SECONDS).getKvs().get(0).getValue().size());
      } catch (Exception error) {
        say("error", error);
      }
    }
    System.exit(0);
  }
}
