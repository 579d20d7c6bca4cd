// A button with a drop-down list of buttons. The arrow keys move through the list, and a choice, Escape or leaving closes it.

import { Component, createRef, type ComponentChildren, type JSX } from "preact";

interface Props {
  readonly class: string;
  readonly label: string;
  readonly children: ComponentChildren;
}

export class Menu extends Component<Props, { isOpen: boolean }> {
  override state = { isOpen: false };
  private readonly root = createRef<HTMLDivElement>();

  /** The menu's own button, followed by those in the list. */
  private get buttons(): HTMLElement[] {
    return [...(this.root.current?.querySelectorAll("button") ?? [])];
  }

  private readonly onKeyDown = (event: KeyboardEvent): void => {
    if (!this.state.isOpen) return;
    const { buttons } = this;
    const step = Number(event.key === "ArrowDown") - Number(event.key === "ArrowUp");
    if (step) buttons.at((buttons.indexOf(event.target as HTMLElement) + step) % buttons.length)?.focus();
    else if (event.key === "Escape") this.setState({ isOpen: false }, () => buttons[0]?.focus());
    else return;
    event.preventDefault();
    event.stopPropagation();
  };

  override render(props: Props): JSX.Element {
    const { isOpen } = this.state;
    const close = (): void => this.setState({ isOpen: false });
    // Safari does not focus a clicked button. With `tabIndex`, the focus still stays inside the menu.
    return (
      <div class={`menu ${props.class}`} tabIndex={-1} ref={this.root} onKeyDown={this.onKeyDown}
        onFocusOut={(event) => event.currentTarget.contains(event.relatedTarget as Node | null) || close()}>
        <button type="button" aria-expanded={isOpen} onClick={() => this.setState({ isOpen: !isOpen }, () => (this.buttons[1] ?? this.buttons[0])?.focus())}>{props.label}</button>
        {isOpen && <div class="fits" onClick={close}>{props.children}</div>}
      </div>
    );
  }
}
