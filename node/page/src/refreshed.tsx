// Shows why polled data could not be loaded, and marks the data that remains from an earlier response.

import type { ComponentChildren, JSX } from "preact";
import { type Polled, reloadPolled } from "./alerts/requests";
import { TenantForm } from "./tenant-form";
import { withCode } from "./warning";
import { brief } from "./when";

/** Whether the data remains from before a refresh that has failed or is overdue. */
export const isOutdated = ({ data, error }: Polled<unknown>): boolean => data !== undefined && error !== undefined;

interface Props {
  readonly source: Polled<unknown>;
  /** What is rendered from the data. */
  readonly children: ComponentChildren;
}

export function Refreshed({ source, children }: Props): JSX.Element {
  const { error, at } = source;
  if (error?.includes("org id")) return <TenantForm />;

  return (
    <>
      {error && (
        <p class="error refresh-failure" role="alert">
          {at !== undefined && `Outdated: this is the state at ${brief(at)}. Failed to refresh it: `}
          {withCode(error)}{" "}
          <button type="button" class="do" onClick={() => void reloadPolled()}>
            Retry
          </button>
        </p>
      )}
      <div class={isOutdated(source) ? "refreshed outdated" : "refreshed"}>{children}</div>
    </>
  );
}

/** Replaces a count in the navigation bar while it is outdated. */
export const UnknownBadge = (): JSX.Element => (
  <span class="badge unknown" title="Failed to refresh this count">
    ?<span class="unseen"> unknown</span>
  </span>
);
