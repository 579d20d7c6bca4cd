// Copies text to the clipboard.

import { Component, type ComponentChildren, type JSX } from "preact";

const CONFIRMATION_MS = 1200;

export async function copy(text: string): Promise<void> {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // The Clipboard API is not available over plain HTTP.
    const focused = document.activeElement as HTMLElement | null;
    const area = Object.assign(document.createElement("textarea"), { value: text, className: "unseen" });
    (document.querySelector("dialog[open]") ?? document.body).append(area);
    area.select();
    document.execCommand("copy");
    area.remove();
    focused?.focus();
  }
}

interface Props {
  readonly text: string;
  readonly label?: string;
  /** Replaces the content for a moment after copying. */
  readonly done?: ComponentChildren;
  readonly children: ComponentChildren;
}

export class CopyButton extends Component<Props, { isDone: boolean }> {
  private async copy(): Promise<void> {
    await copy(this.props.text);
    this.setState({ isDone: true });
    setTimeout(() => this.setState({ isDone: false }), CONFIRMATION_MS);
  }

  override render({ label, done = "Copied", children }: Props): JSX.Element {
    return <button type="button" class="do" title={label} aria-label={label} onClick={() => void this.copy()}>{this.state.isDone ? done : children}</button>;
  }
}
