// Converts the warnings of a response or tail frame to the form that the UI uses. It never interprets their wording.

import type { SiteWarningJson, WarningFields } from "./api";

export interface Warning {
  /** The complete message. */
  readonly text: string;
  /** Present if the warning is about one of a hub's sites. */
  readonly about?: SiteWarning | undefined;
}

export interface SiteWarning {
  readonly site: string;
  /** "absent" means offline or not responding, and "returned" that a live tail has reached the site again. */
  readonly kind: "absent" | "returned" | "problem";
  /** When an absent site was last seen, in milliseconds. It is NaN for other kinds or if the time is unknown. */
  readonly lastSeen: number;
  /** The description that is shown next to the name of the site. */
  readonly text: string;
}

function siteWarningOf({ site, kind, lastSeen = "", detail }: SiteWarningJson): SiteWarning {
  if (kind === "offline" || kind === "not_responding") {
    return { site, kind: "absent", lastSeen: Date.parse(lastSeen), text: kind === "offline" ? "offline" : "not responding" };
  }
  return { site, kind: kind === "reconnected" ? "returned" : "problem", lastSeen: NaN, text: detail };
}

/** Pairs each of `warnings` with the element of `siteWarnings` that describes it, if there is one. */
export function warningsOf({ warnings, siteWarnings }: WarningFields): Warning[] {
  const sites = new Map(siteWarnings?.map((one) => [one.warning, siteWarningOf(one)]));
  return (warnings ?? []).map((text) => ({ text, about: sites.get(text) }));
}

/** Keeps one warning for each text, in the order of first appearance. */
export const distinct = (warnings: readonly Warning[]): Warning[] => [...new Map(warnings.map((warning) => [warning.text, warning])).values()];
