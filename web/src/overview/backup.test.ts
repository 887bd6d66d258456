// Tests the figure of the backup.
import assert from "node:assert/strict";
import { test } from "node:test";
import { overviewResponse } from "../api/explorer.ts";
import { summarizeBackup } from "./backup.ts";
import { summarize } from "./summary.ts";

function figure(states: object[], findings: object[] = []) {
  const members = states.map((backup, i) => ({ member: { name: `m${i + 1}` }, backup }));
  const summary = summarize(overviewResponse({ members, diagnosis: { findings } }));
  return summarizeBackup(summary.members, summary.findings);
}

const uploader = { is_uploading: true, restorable_revision: 7 };

test("the uploader describes the backup", () => {
  assert.equal(figure([]), undefined);
  assert.deepEqual(figure([{ lag_ms: 99_000, verified_at: 5, verified_revision: 4 }, uploader]), {
    uploaders: ["m2"],
    state: "Up to date",
    revision: 7,
    verifiedAt: 5,
    verifiedRevision: 4,
    isDamaged: false,
  });
});

test("a damaged backup is not up to date", () => {
  const damaged = figure([uploader], [{ kind: "backup-damaged" }]);
  assert.deepEqual([damaged?.state, damaged?.revision], ["Damaged", 0]);
});
