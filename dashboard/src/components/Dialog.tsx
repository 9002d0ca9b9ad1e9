import { useEffect, useRef, type KeyboardEvent, type ReactNode } from "react";
import { Scroll } from "./Layout";

interface Props {
  title: string;
  onClose: () => void;
  /** Asked before the user closes it. */
  mayClose?: () => boolean;
  action?: ReactNode;
  children: ReactNode;
}

/** A modal dialog, open while it is rendered. The browser traps and restores the focus. */
export function Dialog({ title, onClose, mayClose, action, children }: Props) {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => {
    dialog.current?.showModal();
    dialog.current?.querySelector<HTMLElement>(":scope > footer button")?.focus();
  }, []);
  const close = () => {
    if (mayClose?.() !== false) dialog.current?.close();
  };
  // Browsers let a page prevent only the first of repeated `cancel` events.
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key !== "Escape" || event.defaultPrevented) return;
    event.preventDefault();
    close();
  };
  return (
    <dialog ref={dialog} className="card" aria-label={title} onClose={onClose} onKeyDown={onKeyDown}>
      <header className="row">
        <h2>{title}</h2>
      </header>
      <Scroll label="Details">
        <div className="stack padded">{children}</div>
      </Scroll>
      <footer className="row">
        <button className="button" onClick={close}>
          Close
        </button>
        {action}
      </footer>
    </dialog>
  );
}
