// A message below the navigation bar about work that ended in the background. It stays when the user leaves the view.

import type { JSX } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { withCode } from "./warning";

let show: ((text: string) => void) | undefined;

/** An empty text removes the message. */
export const notify = (text: string): void => show?.(text);

export function Notice(): JSX.Element | null {
  const [text, setText] = useState<string>("");
  useLayoutEffect(() => {
    show = setText;
  }, []);
  if (!text) return null;

  return (
    <p class="notice warn" role="alert">
      {withCode(text)}{" "}
      <button type="button" class="do" onClick={() => setText("")}>
        Dismiss
      </button>
    </p>
  );
}
