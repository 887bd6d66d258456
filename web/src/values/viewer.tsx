// Shows a value in the formats that suit it. Long values render only their visible rows.

import { useMemo, useState } from "preact/hooks";
import { CopyButton, Empty, Notice } from "../ui/index.ts";
import { decode, type Format, FORMAT_NAMES, render } from "./format.ts";
import { hexRow, hexRowCount } from "./hex.ts";
import { highlight, type Syntax } from "./highlight.ts";
import { canFold } from "./kubernetes.ts";
import { FoldButton, WithTable } from "./object-parts.tsx";
import type { Table } from "./schema.ts";
import { escapeCharacter, INVISIBLE, wrapLines } from "./text.ts";
import { VirtualList } from "./virtual-list.tsx";
import "./values.css";

const ROW_HEIGHT = 19;
/** Shorter text is rendered whole, so that it wraps and the browser can search it. */
const WHOLE_LENGTH_MAX = 32 * 1024;
const WHOLE_LINES_MAX = 1000;
const ROW_LENGTH = 100;

const REGION = { class: "code-frame code-view", role: "region", "aria-label": "Value" } as const;
const SYNTAXES: Partial<Record<Format, Syntax>> = {
  json: "json",
  yaml: "yaml",
  kubernetes: "yaml",
};

function Line({ text, syntax }: { text: string; syntax: Syntax }) {
  const visible = (part: string, index: number) =>
    index % 2 ? <span class="escape">{escapeCharacter(part)}</span> : part;
  return (
    <span>
      {highlight(text, syntax).map((token) => (
        <span class={token.kind && `token-${token.kind}`}>
          {token.text.split(INVISIBLE).map(visible)}
        </span>
      ))}
    </span>
  );
}

function TextView({ text, syntax }: { text: string; syntax: Syntax }) {
  const { rows, isWhole } = useMemo(() => {
    const isWhole = text.length <= WHOLE_LENGTH_MAX && text.split("\n").length <= WHOLE_LINES_MAX;
    return { rows: wrapLines(text, isWhole ? Infinity : ROW_LENGTH), isWhole };
  }, [text]);
  const row = (index: number, style?: Record<string, string>) => (
    <div key={index} class="code-line" style={style} data-number={rows[index]?.number}>
      <Line text={rows[index]?.text ?? ""} syntax={syntax} />
    </div>
  );
  if (!isWhole) {
    return <VirtualList count={rows.length} rowHeight={ROW_HEIGHT} row={row} attributes={REGION} />;
  }
  return (
    <div {...REGION} tabIndex={0}>
      {rows.map((_, index) => row(index))}
    </div>
  );
}

function HexView({ value }: { value: Uint8Array }) {
  const row = (index: number, style: Record<string, string>) => {
    const { offset, digits, ascii } = hexRow(value, index);
    return (
      <div key={index} class="hex-line" style={style}>
        <span class="muted">{offset}</span>
        <span>{digits}</span>
        <span class="token-name">{ascii}</span>
      </div>
    );
  };
  const count = hexRowCount(value);
  return <VirtualList count={count} rowHeight={ROW_HEIGHT} row={row} attributes={REGION} />;
}

export function ValueViewer({ value }: { value: Uint8Array }) {
  return (
    <WithTable values={[value]}>{(table) => <Viewer value={value} table={table} />}</WithTable>
  );
}

function Viewer({ value, table }: { value: Uint8Array; table: Table }) {
  const decoded = useMemo(() => decode(value, table), [value, table]);
  const [isFolded, setFolded] = useState(true);
  const [chosen, choose] = useState<Format>();
  const format = chosen && decoded.formats.includes(chosen) ? chosen : decoded.formats[0];
  const text = useMemo(
    () => (format === "hex" ? undefined : render(decoded, format, isFolded)),
    [decoded, format, isFolded],
  );
  if (value.length === 0) return <Empty title="The value is empty" />;
  return (
    <div class="stack value-viewer">
      <div class="row">
        <div class="segmented" role="group" aria-label="Format">
          {decoded.formats.map((name) => (
            <button class="small" aria-pressed={name === format} onClick={() => choose(name)}>
              {FORMAT_NAMES[name]}
            </button>
          ))}
        </div>
        <span class="grow" />
        {format === "kubernetes" && canFold(decoded.object) && (
          <FoldButton isFolded={isFolded} onChange={setFolded} />
        )}
        {text !== undefined && (
          <CopyButton
            text={text}
            label={`Copy as ${FORMAT_NAMES[format === "kubernetes" ? "yaml" : format]}`}
          />
        )}
      </div>
      {decoded.encryption && (
        <Notice>
          Kubernetes' API server encrypted this value with the provider{" "}
          <code>{decoded.encryption.provider}</code> and the key{" "}
          <code>{decoded.encryption.key}</code>. Read it with <code>kubectl</code>.
        </Notice>
      )}
      {decoded.isMalformedObject && (
        <Notice tone="warning">
          This value begins like a Kubernetes object, but the rest is cut off, damaged or in an
          unknown encoding.
        </Notice>
      )}
      {text === undefined ? (
        <HexView value={value} />
      ) : (
        <TextView key={format} text={text} syntax={SYNTAXES[format] ?? "none"} />
      )}
    </div>
  );
}
