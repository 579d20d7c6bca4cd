// The button that opens the rule editor for the current search.

import type { JSX } from "preact";
import { measureOf } from "../charts/view";
import { page } from "../page";
import { may } from "../session";

/** The value of the URL parameter `rule` for a rule that does not exist yet. */
export const NEW_RULE = "new";

function createRule(): void {
  const { view } = page.search;
  const { by, ...calculation } = measureOf(page.search);
  const measure = view === "chart" || view === "values" ? { ...calculation, group_by: by } : {};
  page.go({ view: "alerts", live: false, around: undefined, params: { tab: "rules", rule: NEW_RULE, ...measure } });
}

export const CreateAlertButton = (): JSX.Element | null => (may("write") ? <button type="button" onClick={createRule}>Create alert</button> : null);

export const NewRuleButton = (): JSX.Element | null => (may("write") ? <button type="button" class="button primary" onClick={createRule}>New rule</button> : null);
