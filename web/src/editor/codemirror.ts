// The editor and the diff. Only this module uses CodeMirror, and it is loaded on first use.
//
// Both live in a shadow root, where CodeMirror adds its styles without a <style> element, which the
// content security policy forbids. The page's colour variables are inherited into it.

import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { json } from "@codemirror/lang-json";
import { yaml } from "@codemirror/lang-yaml";
import { bracketMatching, HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { unifiedMergeView } from "@codemirror/merge";
import { search, searchKeymap } from "@codemirror/search";
import { EditorState, type Extension, Text } from "@codemirror/state";
import { EditorView, highlightSpecialChars, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";

import type { Syntax } from "../values/highlight.ts";
import { escapeCharacter, INVISIBLE } from "../values/text.ts";

/** After this time the diff becomes coarser instead of blocking the page. */
const DIFF_TIMEOUT_MS = 300;
const DIFF_SCAN_LIMIT = 10_000;

const colours = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--code-name)" },
  { tag: [tags.string, tags.content], color: "var(--code-string)" },
  { tag: [tags.number, tags.bool, tags.null], color: "var(--code-literal)" },
  { tag: tags.comment, color: "var(--text-muted)" },
]);

const theme = EditorView.theme({
  "&": { maxHeight: "var(--code-height)", color: "var(--text)" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { font: "var(--code-font)", overflow: "auto" },
  ".cm-content": { caretColor: "var(--text)" },
  ".cm-content[contenteditable=true]": { minHeight: "10em" },
  ".cm-gutters": { background: "transparent", color: "var(--text-muted)", border: "none" },
  ".cm-lineNumbers .cm-gutterElement": { minWidth: "4ch" },
  ".cm-panels": { background: "var(--surface-muted)", color: "var(--text)" },
  ".cm-button, .cm-textfield": { background: "transparent", color: "inherit" },
  ".cm-specialChar": { background: "var(--warning-soft)", color: "var(--warning)" },
  // Many fonts lack the library's ornament.
  ".cm-collapsedLines:before, .cm-collapsedLines:after": { display: "none" },
  ".cm-collapsedLines": { background: "var(--surface-muted)", color: "var(--text-muted)" },
  ".cm-deletedChunk": { background: "var(--bad-soft)" },
  "&.cm-merge-b .cm-changedLine": { background: "var(--good-soft)" },
  "&.cm-merge-b .cm-changedText": { background: "var(--code-added-strong)" },
  "&.cm-merge-b .cm-deletedText": { background: "var(--code-removed-strong)" },
  // A sign, so that the colour is not the only difference between old and new lines.
  ".cm-deletedLine, .cm-changedLine": { position: "relative" },
  ".cm-deletedLine::before, .cm-changedLine::before": { position: "absolute", left: "-12px" },
  ".cm-deletedLine::before": { content: "'−'" },
  ".cm-changedLine::before": { content: "'+'", left: "4px" },
  "&.cm-merge-b .cm-line, &.cm-merge-b .cm-deletedChunk": { paddingLeft: "16px" },
});

/** CodeMirror's default is a control picture such as U+240D, which many fonts lack. */
function renderEscape(code: number): HTMLElement {
  const element = document.createElement("span");
  element.className = "cm-specialChar";
  element.textContent = escapeCharacter(String.fromCodePoint(code));
  return element;
}

function mount(host: HTMLElement, doc: string, label: string, extensions: Extension): EditorView {
  const root = host.shadowRoot ?? host.attachShadow({ mode: "open" });
  return new EditorView({
    doc,
    root,
    parent: root,
    extensions: [
      // By default, CodeMirror would turn every CR into a line feed.
      EditorState.lineSeparator.of("\n"),
      EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
      EditorView.lineWrapping,
      highlightSpecialChars({ addSpecialChars: INVISIBLE, render: renderEscape }),
      lineNumbers(),
      theme,
      extensions,
    ],
  });
}

export function mountEditor(
  host: HTMLElement,
  text: string,
  syntax: Syntax,
  onChange: (text: string) => void,
): EditorView {
  return mount(host, text, "Value", [
    history(),
    bracketMatching(),
    search({ top: true }),
    keymap.of([...defaultKeymap, ...historyKeymap, ...searchKeymap]),
    syntax === "json" ? json() : syntax === "yaml" ? yaml() : [],
    syntaxHighlighting(colours),
    EditorView.updateListener.of((update) => {
      if (update.docChanged) onChange(update.state.sliceDoc());
    }),
  ]);
}

export function mountDiff(host: HTMLElement, before: string, after: string): EditorView {
  return mount(host, after, "Differences", [
    EditorState.readOnly.of(true),
    EditorView.editable.of(false),
    unifiedMergeView({
      original: Text.of(before.split("\n")),
      mergeControls: false,
      gutter: false,
      syntaxHighlightDeletions: false,
      collapseUnchanged: { margin: 3, minSize: 6 },
      diffConfig: { scanLimit: DIFF_SCAN_LIMIT, timeout: DIFF_TIMEOUT_MS },
    }),
  ]);
}
