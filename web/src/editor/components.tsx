// The editor and the diff as components. Their code is fetched when one of them is first shown.

import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { ApiError } from "../api/error.ts";
import { useLoad } from "../lib/load.ts";
import { Empty, Loaded } from "../ui/index.ts";
import { FORMAT_NAMES } from "../values/format.ts";
import type { Syntax } from "../values/highlight.ts";
import { FoldButton, WithTable } from "../values/object-parts.tsx";
import { renderPair } from "../values/pair.ts";
import type { Table } from "../values/schema.ts";

type Library = typeof import("./codemirror.ts");
type Mount = (library: Library, host: HTMLElement) => { destroy(): void };

function loadLibrary(): Promise<Library> {
  return import("./codemirror.ts").catch(() => {
    throw new ApiError("failed", "the editor could not be loaded. Reload the page");
  });
}

function Mounted({ library, mount }: { library: Library; mount: Mount }) {
  const host = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const view = host.current && mount(library, host.current);
    return () => view?.destroy();
  }, [library, mount]);
  return <div class="code-frame" ref={host} />;
}

function Lazy({ mount }: { mount: Mount }) {
  const library = useLoad(loadLibrary, []);
  return <Loaded load={library}>{(data) => <Mounted library={data} mount={mount} />}</Loaded>;
}

interface EditorProps {
  /** Read once. To replace the text, give the component another `key`. */
  initialText: string;
  syntax: Syntax;
  takesFocus: boolean;
  onChange: (text: string) => void;
}

export function Editor(props: EditorProps) {
  const latest = useRef(props);
  latest.current = props;
  const mount = useMemo<Mount>(
    () => (library, host) => {
      const { initialText, syntax, takesFocus } = latest.current;
      const onChange = (text: string) => latest.current.onChange(text);
      const view = library.mountEditor(host, initialText, syntax, onChange);
      if (takesFocus) view.focus();
      return view;
    },
    [],
  );
  return <Lazy mount={mount} />;
}

interface DiffProps {
  before: Uint8Array;
  after: Uint8Array;
  /** Compares the stored lines or bytes, instead of reformatted or decoded values. */
  isExact?: boolean;
}

export function Diff(props: DiffProps) {
  const values = props.isExact ? [] : [props.before, props.after];
  return <WithTable values={values}>{(table) => <DiffView {...props} table={table} />}</WithTable>;
}

function DiffView({ before, after, isExact = false, table }: DiffProps & { table: Table }) {
  const [isFolded, setFolded] = useState(true);
  const pair = useMemo(
    () => renderPair(before, after, isExact, { table, isFolded }),
    [before, after, isExact, table, isFolded],
  );
  const mount = useMemo<Mount>(
    () => (library, host) => library.mountDiff(host, pair.before, pair.after),
    [pair],
  );
  if (pair.before === pair.after) {
    return <Empty title={after.length ? "The value is the same" : "The value is empty"} />;
  }
  return (
    <>
      <Lazy mount={mount} />
      {pair.format !== "text" && (
        <div class="row">
          <small class="muted grow">Compared as {FORMAT_NAMES[pair.format]}.</small>
          {pair.isFoldable && <FoldButton isFolded={isFolded} onChange={setFolded} />}
        </div>
      )}
    </>
  );
}
