// Searches keys or values on the server, and shows the selected match beside the results.

import { useEffect, useRef, useState } from "preact/hooks";
import type { FindMatch, FindRequest } from "../../api/index.ts";
import { isSecret, parseBytes, showBytes, utf8 } from "../../lib/bytes.ts";
import { formatCount, formatSize, plural } from "../../lib/format.ts";
import { hrefWith, setParams, useRoute } from "../../lib/router.ts";
import type { CommandSpec } from "../../lib/shell.ts";
import { Bytes, Empty, Failure, Field } from "../../ui/index.ts";
import { NO_HISTORY_PARAMS } from "../detail/history.tsx";
import { KeyDetail } from "../detail/key.tsx";
import { type Key, toKey } from "../key.ts";
import { ReadCommand, usePage } from "../parts.tsx";
import { MATCHES_MAX, type Results, useSearch } from "./use-search.ts";

const KEY_BYTES_SHOWN = 512;

const TARGETS = [
  { name: "keys", label: "Keys", target: "KEYS" },
  { name: "values", label: "Values", target: "VALUES" },
  { name: "both", label: "Keys and values", target: "KEYS_AND_VALUES" },
] as const;

function queryOf(params: Record<string, string>) {
  const { q = "", prefix = "", regex, anycase } = params;
  return { q, prefix, in: params.in ?? "keys", regex: !!regex, anycase: !!anycase };
}
type Query = ReturnType<typeof queryOf>;

function requestOf(query: Query): FindRequest {
  const target = TARGETS.find(({ name }) => name === query.in)?.target ?? "KEYS";
  return {
    prefix: parseBytes(query.prefix),
    // Keys are typed as they are shown, with escapes. The text of a value is taken as typed.
    pattern: target === "KEYS" && !query.regex ? parseBytes(query.q) : utf8(query.q),
    target,
    is_regex: query.regex,
    ignore_case: query.anycase,
  };
}

function commandOf(request: FindRequest): CommandSpec {
  const words = [
    "find",
    request.target === "VALUES" && "--values",
    request.target === "KEYS_AND_VALUES" && "--keys --values",
    request.is_regex && "--regex",
    request.ignore_case && "--ignore-case",
  ];
  const flags = { "--prefix": request.prefix?.length ? request.prefix : undefined };
  return { tool: "quorate", run: words.filter(Boolean).join(" "), flags, args: [request.pattern] };
}

function SearchForm({ initial, onSearch }: { initial: Query; onSearch: (query: Query) => void }) {
  const [query, setQuery] = useState(initial);
  const pattern = useRef<HTMLInputElement>(null);
  useEffect(() => setQuery(initial), Object.values(initial));
  useEffect(() => pattern.current?.focus(), []);
  const bind = (name: "q" | "prefix" | "in") => ({
    value: query[name],
    onInput: (event: { currentTarget: { value: string } }) =>
      setQuery({ ...query, [name]: event.currentTarget.value }),
  });
  const checkbox = (name: "regex" | "anycase", label: string) => (
    <label class="check">
      <input
        type="checkbox"
        checked={query[name]}
        onChange={() => setQuery({ ...query, [name]: !query[name] })}
      />
      {label}
    </label>
  );
  const onSubmit = (event: Event) => {
    event.preventDefault();
    onSearch(query);
  };
  return (
    <form class="row fields key-search" role="search" onSubmit={onSubmit}>
      <Field label="Find">
        <input id="key-pattern" class="mono" spellcheck={false} ref={pattern} {...bind("q")} />
      </Field>
      <Field label="In">
        <select {...bind("in")}>
          {TARGETS.map(({ name, label }) => (
            <option value={name}>{label}</option>
          ))}
        </select>
      </Field>
      <Field label="Under prefix">
        <input class="mono" spellcheck={false} placeholder="All keys" {...bind("prefix")} />
      </Field>
      {checkbox("regex", "Regular expression")}
      {checkbox("anycase", "Ignore case")}
      <button class="primary">Search</button>
    </form>
  );
}

/**
 * Marks the first occurrence of a substring. A regular expression is not marked, because the
 * browser's syntax differs from the server's.
 */
function Marked({ value, request }: { value: Uint8Array; request: FindRequest }) {
  const fold = (text: string) =>
    request.ignore_case ? text.replace(/[A-Z]+/g, (letters) => letters.toLowerCase()) : text;
  const [text, pattern] = [showBytes(value), showBytes(request.pattern)];
  const start = request.is_regex ? -1 : fold(text).indexOf(fold(pattern));
  const end = start + pattern.length;
  if (start < 0) return <span class="bytes">{text}</span>;
  return (
    <span class="bytes">
      {text.slice(0, start)}
      <mark>{text.slice(start, end)}</mark>
      {text.slice(end)}
    </span>
  );
}

function Match(props: { match: FindMatch; request: FindRequest; selected: Key }) {
  const { match, request, selected } = props;
  const { key, excerpt } = match;
  const isMarked = request.target !== "VALUES" && key.length <= KEY_BYTES_SHOWN;
  return (
    <li>
      <a href={hrefWith({ ...NO_HISTORY_PARAMS, key })} aria-current={toKey(key) === selected}>
        <span>
          {isMarked ? (
            <Marked value={key} request={request} />
          ) : (
            <Bytes value={key} limit={KEY_BYTES_SHOWN} />
          )}
        </span>
        <span class="size">{formatSize(match.bytes)}</span>
        {excerpt.length > 0 && (
          <span class="excerpt truncate">
            {isSecret(key) ? (
              <i>The value matches. It is a secret.</i>
            ) : (
              <Marked value={excerpt} request={request} />
            )}
          </span>
        )}
      </a>
    </li>
  );
}

function summary({ matches, skipped, searched, keys, next, isRunning }: Results): string {
  const found = skipped + matches.length;
  const count =
    skipped > 0 && matches.length > 0
      ? `Matches ${formatCount(skipped + 1)} to ${formatCount(found)}`
      : plural(found, "match", "matches");
  if (!next) return `${count} in ${plural(searched, "key")}`;
  if (keys === 0) return isRunning ? "Searching…" : "The search has stopped";
  return `${count} in the first ${formatCount(searched)} of ${plural(keys, "key")}`;
}

function Matches({ request, selected }: { request: FindRequest; selected: Key }) {
  const { results, stop, resume } = useSearch(request);
  const { matches, isRunning, next, error } = results;
  return (
    <section class="panel key-list" aria-label="Matches">
      <div class="panel-header" aria-busy={isRunning}>
        <span role="status">{summary(results)}</span>
        {next && !error && (
          <button class="small" onClick={isRunning ? stop : resume}>
            {isRunning ? "Stop" : matches.length < MATCHES_MAX ? "Continue" : "Next matches"}
          </button>
        )}
      </div>
      {next && !error && (
        <progress aria-label="Searched keys" max={results.keys || 1} value={results.searched} />
      )}
      {error && <Failure error={error} needs="Your roles allow no key there." retry={resume} />}
      {!next && matches.length + results.skipped === 0 && (
        <Empty title="No matches">The search covered all keys that you may read there.</Empty>
      )}
      <ul class="matches">
        {matches.map((match) => (
          <Match match={match} request={request} selected={selected} />
        ))}
      </ul>
    </section>
  );
}

export function SearchView({ selected }: { selected: Key }) {
  const query = queryOf(useRoute().params);
  const { generation } = usePage();
  // Submitting the same query again searches again.
  const [submissions, setSubmissions] = useState(0);
  const onSearch = (changed: Query) => {
    setParams({ ...changed, ...NO_HISTORY_PARAMS, key: undefined });
    setSubmissions(submissions + 1);
  };
  const request = requestOf(query);
  const identity = JSON.stringify([query, submissions, generation]);
  return (
    <>
      <SearchForm initial={query} onSearch={onSearch} />
      {query.q ? (
        <>
          <div class="key-split wide-list grow">
            <Matches key={identity} request={request} selected={selected} />
            {selected ? (
              <KeyDetail key={selected} name={selected} />
            ) : (
              <div class="panel">
                <Empty title="No key is selected">Select a match to see its value.</Empty>
              </div>
            )}
          </div>
          <ReadCommand of={commandOf(request)} />
        </>
      ) : (
        <div class="panel grow">
          <Empty title="Search keys or values">
            The search covers every key that you may read, not only those that the tree has loaded.
          </Empty>
        </div>
      )}
    </>
  );
}
