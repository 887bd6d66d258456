import java.util.Map;

/** Keeps a copy of the settings under a prefix, and prints it after each change. */
public final class Config {
  public static void main(String[] args) {
    if (args.length != 1) {
      Cli.usage("Config NAME");
    }
    Cli.run(() -> new Follow("/examples/config/" + args[0] + "/", Config::show).run(new Etcd()));
  }

  static void show(Map<String, String> settings, boolean missed) {
    if (missed) {
      // The history was compacted. The settings are current, but earlier ones may be missing.
      Cli.say("missed");
    }
    Cli.say("config " + Cli.quote(settings)); // Apply the settings here.
  }
}
