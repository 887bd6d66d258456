// Tests the encoding of calls, their errors and their streams against canned responses.
import assert from "node:assert/strict";
import { afterEach, mock, test } from "node:test";
import { utf8 } from "../lib/bytes.ts";
import { api } from "./index.ts";
import { connection, credentials } from "./transport.ts";

function answer(body: BodyInit, status = 200) {
  return mock.method(globalThis, "fetch", async () => new Response(body, { status }));
}

afterEach(() => {
  mock.restoreAll();
  connection.update({ isDisconnected: false, needsLogin: false, needsSession: false });
});

const key = Uint8Array.of(0xff, 0);

test("ids keep all 64 bits, and omitted fields get their defaults", async () => {
  const fetch = answer('{"ID":"9223372036854775807","keys":["/wA="]}');
  const lease = await api.timeToLive({ ID: 9223372036854775807n });
  assert.equal(fetch.mock.calls[0]?.arguments[1]?.body, '{"ID":"9223372036854775807"}');
  assert.deepEqual([lease.ID, lease.TTL, lease.keys], [9223372036854775807n, 0, [key]]);
});

test("errors are classified by what the page must do", async () => {
  const cases = [
    [400, '{"code":3,"message":"etcdserver: user name is empty"}', "login"],
    [401, '{"code":16,"message":"etcdserver: invalid auth token"}', "login"],
    [401, '{"code":16,"message":"no session","session":true}', "session"],
    [403, '{"error":{"code":7,"message":"etcdserver: permission denied"}}', "refused"],
    [503, '{"code":14,"message":"etcdserver: no leader"}', "unavailable"],
    [502, "<html>Bad Gateway", "unavailable"],
    [400, '{"code":11,"message":"mvcc: required revision has been compacted"}', "compacted"],
    [404, "Not Found", "failed"],
  ] as const;
  for (const [status, body, kind] of cases) {
    connection.update({ needsLogin: false, needsSession: false });
    answer(body, status);
    await assert.rejects(api.range({ key }), { kind });
    const { needsLogin, needsSession } = connection.get();
    assert.deepEqual([needsLogin, needsSession], [kind === "login", kind === "session"]);
  }
});

test("a request that a replaced token has failed is repeated with the new one", async () => {
  answer('{"code":16,"message":"etcdserver: invalid auth token"}', 401);
  const pending = api.range({ key });
  credentials.token = "new";
  answer('{"count":"3"}');
  assert.equal((await pending).count, 3);
  assert.ok(!connection.get().needsLogin);
});

test("after the end of a login, a stream delivers nothing, and no request is sent", async () => {
  const start = (controller: ReadableStreamDefaultController) =>
    controller.enqueue(utf8('{"result":{}}\n{"result":{}}\n'));
  const fetch = answer(new ReadableStream({ start }));
  const messages = api.watch({ key });
  await messages.next();
  connection.update({ needsLogin: true });
  await assert.rejects(messages.next(), { kind: "login" });
  await assert.rejects(api.range({ key }), { kind: "login", isOutcomeOpen: false });
  assert.equal(fetch.mock.callCount(), 1);
});

test("a network failure disconnects, a cancellation does not, and an answer reconnects", async () => {
  mock.method(globalThis, "fetch", () => Promise.reject(new TypeError("failed")));
  await assert.rejects(api.range({ key }, AbortSignal.abort()));
  assert.ok(!connection.get().isDisconnected);
  await assert.rejects(api.range({ key }), { kind: "disconnected" });
  const { isDisconnected, epoch } = connection.get();
  assert.ok(isDisconnected);
  answer("{}");
  await api.range({ key });
  assert.deepEqual([connection.get().isDisconnected, connection.get().epoch], [false, epoch + 1]);
});

test("a stream may be split at any byte, and may end with an error", async () => {
  const lines = '{"result":{"warnings":["é"]}}\n\n{"result":{}}\n{"error":{"code":14}}';
  answer(
    new ReadableStream({
      start(controller) {
        for (const byte of utf8(lines)) controller.enqueue(Uint8Array.of(byte));
        controller.close();
      },
    }),
  );
  const received: string[][] = [];
  const read = async () => {
    for await (const { warnings } of api.top({})) received.push(warnings);
  };
  await assert.rejects(read, { kind: "unavailable" });
  assert.deepEqual(received, [["é"], []]);
});
