// Shows the findings of the diagnosis, each with its evidence and its remedy.
import type { Diagnosis, Finding, RemedyCommand } from "../api/index.ts";
import { plural } from "../lib/format.ts";
import { useRights } from "../lib/rights.ts";
import { href } from "../lib/router.ts";
import { useSession } from "../lib/session.ts";
import type { CommandSpec } from "../lib/shell.ts";
import { Command, Notice, Panel } from "../ui/index.ts";
import { isAboutSpace, isRecentTrouble, toneOf } from "./summary.ts";

export function Problems({ diagnosis }: { diagnosis: Diagnosis }) {
  const problems = diagnosis.findings.filter((finding) => toneOf([finding]));
  return (
    <>
      {problems.map((finding) => (
        <Problem finding={finding} />
      ))}
    </>
  );
}

/** What the members have recorded, the most likely cause first. Only that one is open. */
export function RecentTrouble({ diagnosis }: { diagnosis: Diagnosis }) {
  const [first, ...others] = diagnosis.findings.filter(isRecentTrouble);
  if (!first) return null;
  return (
    <Panel title="Recent trouble">
      <div class="trouble">
        <Problem finding={first} />
        {others.length > 0 && (
          <details>
            <summary>{plural(others.length, "further finding")}</summary>
            {others.map((finding) => (
              <Problem finding={finding} />
            ))}
          </details>
        )}
      </div>
    </Panel>
  );
}

/** What needs no action: other advice, other messages, and the checks that could not be made. */
export function Notes({ diagnosis }: { diagnosis: Diagnosis }) {
  const advice = diagnosis.findings.filter((it) => !toneOf([it]) && !isRecentTrouble(it));
  return (
    <>
      {advice.map((finding) => (
        <Problem finding={finding} />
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

function Problem({ finding }: { finding: Finding }) {
  const { summary, evidence, remedy } = finding;
  const { mode, endpoints } = useSession();
  const isRestricted = useRights().grants !== undefined;
  const hasCommands = remedy.some(({ commands }) => commands.length > 0);
  // A member does not know where the user keeps the certificates.
  const lacksTlsFlags = mode !== "local" && endpoints[0]?.startsWith("https:");
  const first = remedy.filter(({ is_last_resort }) => !is_last_resort);
  const last = remedy.slice(first.length);
  const step = ({ text, commands }: Finding["remedy"][number]) => (
    <li>
      {text}
      {!isRestricted && commands.length > 0 && <Command of={commands.map(specOf)} isChain />}
    </li>
  );
  return (
    <Notice tone={toneOf([finding])}>
      <div class="finding">
        <strong>{summary}</strong>
        {evidence.map((line) => (
          <div>{line}</div>
        ))}
        {isAboutSpace(finding) && (
          <a href={href("keys", { view: "space" })}>See what takes the space</a>
        )}
        <ol>{first.map(step)}</ol>
        {last.length > 0 && (
          <details>
            <summary>Last resort</summary>
            <ol start={first.length + 1}>{last.map(step)}</ol>
          </details>
        )}
        {hasCommands && isRestricted && <p>Ask a user with the role root to do this.</p>}
        {hasCommands && !isRestricted && lacksTlsFlags && (
          <p>
            First set ETCDCTL_CACERT and, for a client certificate, ETCDCTL_CERT and ETCDCTL_KEY.
          </p>
        )}
      </div>
    </Notice>
  );
}

/** The server has quoted the arguments. */
function specOf({ arguments: rest, endpoint, timeout }: RemedyCommand): CommandSpec {
  return { tool: "quorate", endpoint, timeout, run: rest };
}
