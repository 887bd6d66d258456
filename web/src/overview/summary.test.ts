// Tests how the overview counts members.

import assert from "node:assert/strict";
import { test } from "node:test";
import { overviewResponse } from "../api/explorer.ts";
import { healthyMembers, productOf } from "./summary.ts";

test("healthy replicas are counted apart from the voters", () => {
  const count = (...others: [string, string][]) =>
    healthyMembers({
      voters: 3,
      healthy_voters: 2,
      members: others.map(([role, condition]) => ({ role, condition })),
    });
  assert.equal(count(["learner", "healthy"], ["replica", "no leader"]), "2 of 3 voters healthy");
  assert.equal(count(["replica", "healthy"]), "2 of 3 voters and 1 replica healthy");
});

test("each member is named with its product and release", () => {
  const status = { version: "3.6.9" };
  const releases = ["2.0.0", "unknown", ""].map((quorate_version) => ({ status, quorate_version }));
  const { members } = overviewResponse({ members: [...releases, {}] });
  assert.deepEqual(members.map(productOf), ["Quorate 2.0.0", "Quorate", "etcd 3.6.9", undefined]);
});
