import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { bracketMatching, syntaxHighlighting } from "@codemirror/language";
import { EditorState, type Extension } from "@codemirror/state";
import { EditorView, highlightSpecialChars, keymap, lineNumbers } from "@codemirror/view";
import { classHighlighter } from "@lezer/highlight";
import { useEffect, useEffectEvent, useRef } from "react";
import { flushSync } from "react-dom";
import type { Api } from "../../api/types";
import { findingMarks, showFindings } from "./findings";
import "./editor.css";

const nonce = document.querySelector<HTMLElement>("meta[property=csp-nonce]")?.nonce ?? "";

/** When Chromium itself types over highlighted text, it adds an inline style, which the policy forbids. */
const typeOverSelection = EditorView.domEventHandlers({
  beforeinput({ inputType, data }, view) {
    const { state } = view;
    if (inputType !== "insertText" || !data || state.readOnly || state.selection.main.empty) return false;
    view.dispatch(state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true });
    return true;
  },
});

interface Props {
  label: string;
  value: string;
  /** Must keep its identity between renders. */
  language?: Extension;
  readOnly?: boolean;
  /** Keeps and shows carriage returns, instead of taking them for line ends. */
  exact?: boolean;
  findings?: Api["Finding"][];
  onChange?: (value: string) => void;
  /** Called on Ctrl+Enter. */
  onSubmit?: () => void;
}

/** A code editor. Tab moves the focus, as everywhere else. */
export function Editor({
  label,
  value,
  language,
  readOnly = false,
  exact,
  findings,
  onChange,
  onSubmit,
}: Props) {
  const parent = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView>(null);
  const initial = useEffectEvent(() => value);
  const changed = useEffectEvent((state: EditorState) => {
    if (!state.doc.eq(state.toText(value))) onChange?.(state.doc.toString());
  });
  const submit = useEffectEvent(() => {
    onSubmit?.();
    return true;
  });

  useEffect(() => {
    const created = new EditorView({
      parent: parent.current!,
      doc: initial(),
      extensions: [
        language ?? [],
        exact ? [EditorState.lineSeparator.of("\n"), highlightSpecialChars()] : [],
        lineNumbers(),
        history(),
        bracketMatching(),
        syntaxHighlighting(classHighlighter),
        findingMarks,
        typeOverSelection,
        keymap.of([{ key: "Mod-Enter", run: () => submit() }, ...defaultKeymap, ...historyKeymap]),
        EditorState.readOnly.of(readOnly),
        EditorView.lineWrapping,
        EditorView.cspNonce.of(nonce),
        EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
        // Rendering at once keeps `value` from falling behind fast typing and overwriting it.
        EditorView.updateListener.of((update) => {
          if (update.docChanged) queueMicrotask(() => flushSync(() => changed(update.view.state)));
        }),
      ],
    });
    view.current = created;
    return () => created.destroy();
  }, [label, language, readOnly, exact]);

  useEffect(() => {
    const state = view.current?.state;
    if (state && !state.doc.eq(state.toText(value)))
      view.current?.dispatch({ changes: { from: 0, to: state.doc.length, insert: value } });
  }, [value]);

  useEffect(() => {
    if (view.current) showFindings(view.current, findings ?? []);
  }, [findings]);

  return <div ref={parent} className="editor" />;
}
