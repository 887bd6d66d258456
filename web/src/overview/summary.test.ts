// Tests the verdicts on the members, the cluster and its backup.
import assert from "node:assert/strict";
import { test } from "node:test";
import { overviewResponse } from "../api/explorer.ts";
import { summarizeBackup } from "./backup.ts";
import { quorumProblem, summarize, verdict } from "./summary.ts";

function member(ID: number, status?: object, rest: object = {}) {
  const healthy = { leader: 1, raftTerm: 8, raftIndex: 100, raftAppliedIndex: 100 };
  return {
    member: { ID, name: `m${ID}`, clientURLs: [`http://m${ID}:2379`] },
    status: status && { ...healthy, ...status },
    ...rest,
  };
}

function judge(members: object[], committedEarlier = 0) {
  const summary = summarize(overviewResponse({ members }), committedEarlier);
  const rows = summary.members.map(({ role, condition }) => `${role}, ${condition}`);
  return { ...summary, ...verdict(summary, 0), rows };
}

test("a dead member keeps its row, and the cluster is no longer healthy", () => {
  const before = judge([member(1, {}), member(2, {}), member(3, {})]);
  assert.deepEqual([before.title, before.mayFail], ["Healthy", 1]);
  assert.equal(verdict(before, 1).title, "Alarm");
  const after = judge([member(1, {}), member(2, {}), member(3)]);
  assert.deepEqual([after.title, after.mayFail], ["Degraded", 0]);
  assert.deepEqual(after.rows, ["leader, healthy", "follower, healthy", "voter, unreachable"]);
});

test("former leaders, unstarted voters and learners add no tolerance", () => {
  const { rows, mayFail, members } = judge([
    ...[1, 2, 3].map((id) => member(id, {})),
    member(4, { leader: 4, raftTerm: 7, raftIndex: 60, raftAppliedIndex: 60 }),
    member(5, undefined, { member: { ID: 0xf5 } }),
    member(6, {}, { member: { ID: 6, name: "m6", isLearner: true } }),
  ]);
  assert.deepEqual(
    [rows[0], rows[4], rows[5]],
    ["voter, unstarted", "voter, not serving", "learner, healthy"],
  );
  assert.deepEqual([mayFail, members[4]?.lag], [0, 40]);
});

test("a member is not healthy if another reports that its data differs", () => {
  const found = judge([member(1, {}, { diverged: ["1f"] }), member(2, {}), member(31, {})]);
  assert.deepEqual([found.title, found.mayFail], ["Data differs", 0]);
  assert.equal(found.rows[2], "follower, diverged");
});

test("a minority is never called a quorum", () => {
  assert.equal(judge([member(1, { leader: 0 }), member(2), member(3)]).title, "No quorum");
  const refusing = member(2, undefined, { is_reachable: true });
  const { title, rows } = judge([member(1, {}), refusing, member(3)]);
  assert.deepEqual([title, rows[1]], ["Quorum unconfirmed", "voter, unknown"]);
});

test("a lost quorum is explained by the voters that answer", () => {
  const problem = (...members: object[]) => quorumProblem(judge(members));
  const [first, second] = [member(1, { leader: 0 }), member(2, { leader: 0 })];
  assert.match(problem(first, member(2), member(3)), /2 of 3 voters, but only 1 answers/);
  assert.match(problem(first, second, member(3)), /they have no leader/);
  assert.match(problem(member(1, {}), second, member(3)), /only 1 is known to be healthy/);
});

test("a lag is a fault only if it lasts", () => {
  const members = [member(1, {}), member(2, { raftAppliedIndex: 90 })];
  assert.equal(judge(members, 90).rows[1], "follower, healthy");
  assert.equal(judge(members, 91).rows[1], "follower, not serving");
  assert.equal(judge(members, 5000).rows[0], "leader, healthy", "after a restore");
});

test("a status from etcd's metrics need not name the leader", () => {
  const fromMetrics = { raftTerm: 0, leader: 0 };
  const cutOff = { ...fromMetrics, errors: ["etcdserver: no leader"] };
  const { rows } = judge([member(1, { raftTerm: 0 }), member(2, fromMetrics), member(3, cutOff)]);
  assert.deepEqual(rows, ["leader, healthy", "follower, healthy", "voter, no leader"]);
});

test("the quota counts etcd's file, and Quorate's bytes in use", () => {
  const sizes = { dbSize: 90, dbSizeInUse: 10, dbSizeQuota: 100 };
  const { members } = judge([member(1, sizes), member(2, sizes, { quorate_version: "1.0.0" })]);
  assert.deepEqual([members[0]?.space?.used, members[1]?.space?.used], [90, 10]);
});

test("the uploader describes the backup, and any member may report a problem", () => {
  const backupOf = (...states: object[]) =>
    summarizeBackup(judge(states.map((backup, i) => member(i + 1, {}, { backup }))).members);
  assert.equal(backupOf(), undefined);
  const uploader = { is_uploading: true, lag_ms: 900, restorable_revision: 7 };
  assert.deepEqual(backupOf({ lag_ms: 99_000, verified_at: 5 }, uploader), {
    uploaders: ["m2"],
    lagMs: 900,
    revision: 7,
    verifiedAt: 5,
    problems: [],
  });
  const broken = backupOf({ lag_ms: 61_000 }, { failing: ["base"], verification_failed_at: 1 });
  assert.match(broken?.problems.join() ?? "", /base fails on m2.*last 1 min 1 s.*found damage/);
  assert.deepEqual(backupOf({ failing: ["log"] }, {}, { failing: ["log"] })?.problems, [
    `log fails on m1, m3; each member's log has the error, at "backup: failed"`,
  ]);
});
