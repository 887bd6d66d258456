// Drives Node's etcd3; see clients_long_test.go.
const { Etcd3 } = require("etcd3");
const readline = require("node:readline");

const [endpoints, password, key] = process.argv.slice(2);
const client = new Etcd3({ hosts: endpoints.split(","), auth: password ? { username: "root", password } : undefined });
const say = (kind, what) => console.log(kind, String(what).replaceAll("\n", " "));

const watcher = client.watch().key(key).startRevision("1").watcher();
watcher.on("put", (pair) => say("event", pair.value.length));
watcher.on("error", (error) => say("watch-error", error));

const input = readline.createInterface({ input: process.stdin });
input.on("close", () => process.exit());
input.on("line", async (line) => {
  try {
    await client.put(key).value("v".repeat(Number(line)));
    say("read", (await client.get(key).buffer()).length);
  } catch (error) {
    say("error", error);
  }
});
