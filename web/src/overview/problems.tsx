// Shows one card for each incident: its headline, its cause and the first step. The rest is folded.
import type { ComponentChildren } from "preact";
import type { Diagnosis, Finding, RemedyCommand } from "../api/index.ts";
import { plural } from "../lib/format.ts";
import { useRights } from "../lib/rights.ts";
import { href } from "../lib/router.ts";
import { useSession } from "../lib/session.ts";
import type { CommandSpec } from "../lib/shell.ts";
import { Command, Notice, Panel } from "../ui/index.ts";
import { incidentsOf, isAboutSpace, isRecentTrouble, toneOf, type Incident } from "./summary.ts";

export function Problems({ diagnosis }: { diagnosis: Diagnosis }) {
  const problems = incidentsOf(diagnosis).filter(({ findings }) => toneOf(findings));
  return (
    <>
      {problems.map((incident) => (
        <Card {...incident} />
      ))}
    </>
  );
}

/** What the members have recorded, the most likely cause first. Only that one is open. */
export function RecentTrouble({ diagnosis }: { diagnosis: Diagnosis }) {
  const [first, ...others] = incidentsOf(diagnosis).filter((it) => isRecentTrouble(it.headline));
  if (!first) return null;
  return (
    <Panel title="Recent trouble">
      <div class="trouble">
        <Card {...first} />
        {others.length > 0 && (
          <details>
            <summary>{plural(others.length, "further incident")}</summary>
            {others.map((incident) => (
              <Card {...incident} />
            ))}
          </details>
        )}
      </div>
    </Panel>
  );
}

/** What needs no action: other advice, other messages, and the checks that could not be made. */
export function Notes({ diagnosis }: { diagnosis: Diagnosis }) {
  const advice = incidentsOf(diagnosis).filter(
    ({ headline }) => !toneOf([headline]) && !isRecentTrouble(headline),
  );
  return (
    <>
      {advice.map((incident) => (
        <Card {...incident} />
      ))}
      <Lines title="Also logged" lines={diagnosis.also_logged} />
      <Lines title="What was not checked" lines={diagnosis.unchecked} />
    </>
  );
}

function Lines({ title, lines }: { title: string; lines: string[] }) {
  if (lines.length === 0) return null;
  return (
    <details>
      <summary>{title}</summary>
      <ul>
        {lines.map((line) => (
          <li>{line}</li>
        ))}
      </ul>
    </details>
  );
}

function Card({ headline, root, findings }: Incident) {
  const { adminObstacle } = useRights();
  const first = root.remedy.slice(0, 1).filter(({ is_last_resort }) => !is_last_resort);
  return (
    <Notice tone={toneOf(findings)}>
      <div class="finding">
        <strong>{headline.summary}</strong>
        <div>
          {root !== headline && `Likely cause: ${root.summary} `}
          {root.cause}
        </div>
        {isAboutSpace(headline) && (
          <div class="row">
            <a href={href("keys", { view: "space" })}>See what takes the space</a>
            {!adminObstacle && (
              <a href={href("maintenance")}>Compact or disarm under Maintenance</a>
            )}
          </div>
        )}
        <Steps steps={first} start={1} />
        <Requirements steps={first} />
        <details>
          <summary>Evidence and further steps</summary>
          {findings.map((finding) => (
            <Details finding={finding} shown={finding === root ? first.length : 0}>
              {finding !== headline && <strong>{finding.summary}</strong>}
            </Details>
          ))}
        </details>
      </div>
    </Notice>
  );
}

/** A finding's evidence, and its steps after those that the card has `shown`. */
function Details(props: { finding: Finding; shown: number; children: ComponentChildren }) {
  const { finding, shown, children } = props;
  const rest = finding.remedy.slice(shown);
  const further = rest.filter(({ is_last_resort }) => !is_last_resort);
  const last = rest.slice(further.length);
  return (
    <div class="evidence">
      {children}
      {finding.evidence.map((line) => (
        <div>{line}</div>
      ))}
      <Steps steps={further} start={shown + 1} />
      {last.length > 0 && (
        <details>
          <summary>Last resort</summary>
          <Steps steps={last} start={shown + further.length + 1} />
        </details>
      )}
      <Requirements steps={rest} />
    </div>
  );
}

function Steps({ steps, start }: { steps: Finding["remedy"]; start: number }) {
  const isRestricted = useRights().grants !== undefined;
  if (steps.length === 0) return null;
  return (
    <ol start={start}>
      {steps.map(({ text, commands }) => (
        <li>
          {text}
          {!isRestricted && commands.length > 0 && <Command of={commands.map(specOf)} isChain />}
        </li>
      ))}
    </ol>
  );
}

/** What the user needs to run the commands of these steps. */
function Requirements({ steps }: { steps: Finding["remedy"] }) {
  const { mode, endpoints } = useSession();
  const isRestricted = useRights().grants !== undefined;
  if (steps.every(({ commands }) => commands.length === 0)) return null;
  if (isRestricted) return <p>Ask a user with the role root to do this.</p>;
  // A member does not know where the user keeps the certificates.
  if (mode === "local" || !endpoints[0]?.startsWith("https:")) return null;
  return (
    <p>First set ETCDCTL_CACERT and, for a client certificate, ETCDCTL_CERT and ETCDCTL_KEY.</p>
  );
}

/** The server has quoted the arguments. */
function specOf({ arguments: rest, endpoint, timeout }: RemedyCommand): CommandSpec {
  return { tool: "quorate", endpoint, timeout, run: rest };
}
