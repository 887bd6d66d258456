// The first step of an edit: the editor, with a choice between text and hex.

import { useState } from "preact/hooks";
import { Editor } from "../../editor/components.tsx";
import { type Draft, fromDraft, hexDraft, toDraft } from "../../editor/draft.ts";
import { useAction } from "../../lib/load.ts";
import { Notice } from "../../ui/index.ts";
import type { Syntax } from "../../values/highlight.ts";
import { indentJson } from "../../values/json.ts";

interface Props {
  draft: Draft;
  syntax: Syntax;
  takesFocus: boolean;
  onChange: (draft: Draft) => void;
}

export function ValueForm({ draft, syntax, takesFocus, onChange }: Props) {
  // Counts the times that a button replaced the text, which needs a new editor.
  const [replacements, setReplacements] = useState(0);
  const conversion = useAction();
  const replace = (convert: () => Draft) =>
    conversion.run(async () => {
      onChange(await Promise.resolve().then(convert));
      setReplacements(replacements + 1);
    });
  const asText = () => {
    const converted = toDraft(fromDraft(draft));
    if (converted.mode === "hex") throw new Error("These bytes are not text. Edit them as hex.");
    return converted;
  };
  const indented = () => {
    const text = indentJson(draft.text);
    if (text === undefined) throw new Error("The text is not valid JSON, so it was not indented.");
    return { ...draft, text };
  };
  const isHex = draft.mode === "hex";
  return (
    <>
      <div class="row">
        <div class="segmented" role="group" aria-label="Edit as">
          <button class="small" aria-pressed={!isHex} onClick={() => replace(asText)}>
            Text
          </button>
          <button
            class="small"
            aria-pressed={isHex}
            onClick={() => replace(() => hexDraft(fromDraft(draft)))}
          >
            Hex
          </button>
        </div>
        <small class="muted grow">
          {draft.isCrlf && "Lines are saved with CRLF. "}
          {draft.hasBom && "The byte order mark is kept."}
        </small>
        {!isHex && syntax === "json" && (
          <button class="small" onClick={() => replace(indented)}>
            Indent JSON
          </button>
        )}
      </div>
      {conversion.error && <Notice tone="bad">{conversion.error.message}</Notice>}
      <Editor
        key={replacements}
        initialText={draft.text}
        syntax={isHex ? "none" : syntax}
        takesFocus={takesFocus}
        onChange={(text) => onChange({ ...draft, text })}
      />
    </>
  );
}
