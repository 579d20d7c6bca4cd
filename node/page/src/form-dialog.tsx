// A modal dialog with a form. If the action fails, the dialog stays open and shows the error.

import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { messageOf } from "./loader";
import { withCode } from "./warning";

interface Props {
  readonly title: string;
  /** The text of the submit button. */
  readonly action: string;
  /** The text of the button that closes the dialog. */
  readonly dismissal?: string;
  readonly children: ComponentChildren;
  submit(): Promise<void>;
  close(): void;
}

export function FormDialog({ title, action, dismissal = "Cancel", children, submit, close }: Props): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const [{ isBusy, error }, setState] = useState({ isBusy: false, error: "" });
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const onSubmit = (event: Event): void => {
    event.preventDefault();
    if (isBusy) return;
    setState({ isBusy: true, error: "" });
    submit().then(() => dialog.current?.close(), (error) => setState({ isBusy: false, error: messageOf(error) }));
  };
  return (
    <dialog ref={dialog} class="form-dialog" aria-label={title} onClose={close}>
      <form onSubmit={onSubmit}>
        <h2>{title}</h2>
        {children}
        <div class="form-buttons">
          {error && <p class="error" role="alert">{withCode(error)}</p>}
          <button type="button" class="button" onClick={() => dialog.current?.close()}>{dismissal}</button>
          <button type="submit" class="button primary" aria-disabled={isBusy}>{action}</button>
        </div>
      </form>
    </dialog>
  );
}
