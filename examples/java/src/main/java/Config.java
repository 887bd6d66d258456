import java.util.Map;
import store.Etcd;
import store.Follow;

/** Keeps a copy of the settings under a prefix, and prints it after each change. */
public final class Config {
  public static void main(String[] args) {
    if (args.length != 1) {
      Cli.usage("Config NAME");
    }
    var follow = new Follow("/examples/config/" + args[0] + "/", Config::show);
    Cli.run(() -> follow.run(new Etcd(Cli.connect())));
  }

  static void show(Map<String, String> settings, boolean missed) {
    if (missed) {
      // The history was compacted. The settings are current, but earlier ones may be missing.
      Cli.say("missed");
    }
    try {
      Cli.say("config " + Cli.quote(settings)); // Apply the settings here.
    } catch (Throwable e) {
      System.err.println("the settings were not applied: " + Cli.quote(e.toString()));
    }
  }
}
