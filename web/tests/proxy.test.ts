// Both consoles behind a real nginx, under a sub-path.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { ask, button, confirm, downloadSnapshot, picture } from "./harness/dialogs.ts";
import {
  addUser,
  browserTest,
  contentText,
  go,
  logIn,
  shared,
  waitForText,
} from "./harness/index.ts";
import { startNginx } from "./harness/nginx.ts";

const MANUAL = readFileSync(new URL("../../docs/tasks/console.md", import.meta.url), "utf8");
const HOST_SETTING = "proxy_set_header Host $http_host;";

browserTest("a member's console works behind nginx, or names the setting", async ({ open }) => {
  const { cluster } = await shared.quorate();
  const { url } = cluster.member(0);
  const documented = /```nginx\n(.*?)```/s.exec(MANUAL)?.[1] ?? "";
  const { http } = await startNginx(`
    ${documented.replace("http://10.0.0.1:2379", url)}
    location /etcd/v3/watch { proxy_pass ${url}/console/v3/watch; ${HOST_SETTING} proxy_read_timeout 3s; }
    location /etcd/v3/auth/role/add { proxy_pass ${url}; client_max_body_size 1; }
    location /bare/ { proxy_pass ${url}/; }`);
  const page = await open({ base: `${http}/etcd/` }, "#/live?prefix=/t/nginx/");
  // nginx ends the idle watch, and the page opens another.
  await page.waitForRequest("**/v3/watch");
  await cluster.api.put("/t/nginx/key", "");
  await waitForText(page, ["/t/nginx/key", `ETCDCTL_ENDPOINTS=${url} etcdctl watch`]);
  // The history of a prefix stays on the screen when its watch is cut.
  await go(page, "#/keys?prefix=/t/nginx/&tab=history");
  await waitForText(page, ["may be out of date", "1 created"]);
  await go(page, "#/maintenance");
  await downloadSnapshot(page);

  await go(page, "#/access");
  await (await ask(page, "New role…")).getByLabel("Name").fill("large");
  await button(page, "Create role").click();
  await waitForText(page, ["set client_max_body_size"]);

  await page.goto(`${http}/bare/console`);
  await page.getByText(HOST_SETTING).waitFor();
  await picture(page, "nginx");
});

browserTest("quorate console works behind nginx with HTTPS", async ({ open }) => {
  const { cluster } = await shared.secured();
  const { base, secret } = await cluster.startConsole({ user: "root" });
  // With auth_basic, nginx passes on such a header.
  const { https } = await startNginx(`
    location /a/b/ { proxy_pass ${base}; proxy_set_header Authorization "Basic YTpi"; }
    location /host/ { proxy_pass ${base}; ${HOST_SETTING} }`);
  const page = await open({ base: `${https}/a/b/`, secret }, "#/live?prefix=/t/nginx/");
  await cluster.api.put("/t/nginx/key", "");
  await waitForText(page, ["/t/nginx/key"]);
  assert.equal((await page.goto(`${https}/host/`))?.status(), 421);
  await page.getByText('remove "proxy_set_header Host"').waitFor();
});

for (const mode of ["member", "local"]) {
  browserTest(`a missing final slash is added or named, in ${mode} mode`, async ({ open }) => {
    const { cluster } = await shared.quorate();
    const isMember = mode === "member";
    const { base, secret } = isMember ? cluster.memberConsole() : await cluster.startConsole();
    const { https } = await startNginx(`
      location /both/ { proxy_pass ${base}; }
      location /pass { proxy_pass ${base}; }
      location /location/ { proxy_pass ${base.slice(0, -1)}; }
      location /neither { proxy_pass ${base.slice(0, -1)}; }
      location /origin/ { proxy_pass ${new URL(base).origin}; }`);
    // The secret and the route survive the added slash.
    const page = await open({ base: `${https}/pass`, secret }, "#/keys?prefix=/config/");
    await waitForText(page, ["checkout/"]);
    const started = isMember ? "member-1" : "Each link works only once";
    const notFound = "end proxy_pass with that path";
    for (const [path, text] of Object.entries({
      both: started,
      pass: "member-1",
      location: isMember ? "needs both final slashes" : notFound,
      neither: isMember ? started : notFound,
      origin: notFound,
    })) {
      // nginx or the page adds the slash, so this also covers the URL that has it.
      await page.goto(`${https}/${path}`);
      await page.getByText(text).first().waitFor();
      await picture(page, `slash-${mode}-${path}`);
    }
  });
}

browserTest("a remedy fits the user, and the member behind nginx", async ({ open, start }) => {
  const cluster = await start({ flags: ["--enable-console", "--auto-disarm-nospace=false"] });
  await addUser(cluster.api, "root", ["root"]);
  await addUser(cluster.api, "ann", []);
  await cluster.api.call("kv/compaction", { revision: 1 });
  await cluster.enableAuth();
  const alarm = { action: "ACTIVATE", alarm: "NOSPACE", memberID: 7 };
  await cluster.api.call("maintenance/alarm", alarm);
  const { https } = await startNginx(`location / { proxy_pass ${cluster.memberConsole().base}; }`);
  const page = await open({ base: `${https}/` }, "#/overview");
  await logIn(page, "ann");
  await page.getByRole("banner").getByText("The alarm NOSPACE is active").waitFor();
  await waitForText(page, ["Ask a user with the role root"]);
  assert.doesNotMatch(await contentText(page), /alarm disarm/);

  await button(page, "Log out").click();
  await logIn(page, "root");
  await waitForText(page, [
    `ETCDCTL_ENDPOINTS=${cluster.member(0).url} ETCDCTL_USER=root`,
    "alarm disarm",
  ]);
  assert.doesNotMatch(await contentText(page), /ETCDCTL_CACERT/);
  await go(page, "#/maintenance");
  await ask(page, "Compact…");
  await confirm(page, "Compact");
  await waitForText(page, ["had already been removed"]);
});
