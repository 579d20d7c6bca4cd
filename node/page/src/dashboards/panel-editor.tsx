// The dialog that creates or edits a panel, with a preview.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { MeasureControls, RankingControls, Select, TextInput } from "../charts/controls";
import { isMetricQuery } from "../charts/measure";
import { FilterChips } from "../chips";
import { FormDialog } from "../form-dialog";
import { logql } from "../query";
import { normalized, PANEL_TYPES, panelMeasure, titleOf, type Panel } from "./model";
import { OfferTable } from "../table-download";
import { PanelContent, problemOf, type Scope } from "./panel";

interface Props {
  readonly title: string;
  readonly action: string;
  readonly initial: Panel;
  readonly scope: Scope;
  /** More inputs, which come first. */
  readonly children?: ComponentChildren;
  save(panel: Panel): Promise<void>;
  close(): void;
}

export function PanelEditor({ initial, scope: { range, filters, now }, children, save, ...dialog }: Props): JSX.Element {
  const [panel, setPanel] = useState(initial);
  const set = (changes: Partial<Panel>): void => setPanel({ ...panel, ...changes });
  const measure = panelMeasure(panel);
  const submit = async (): Promise<void> => {
    if (problemOf(panel)) throw new Error(problemOf(panel));
    await save(normalized(panel));
  };
  return (
    <FormDialog {...dialog} submit={submit}>
      {children}
      <div class="controls">
        <TextInput label="Title" value={panel.title} placeholder={titleOf({ ...panel, title: "" })} change={(title) => set({ title })} />
        <Select label="Type" value={panel.type} options={PANEL_TYPES} change={(type) => set({ type, by: type === "silent" ? "" : panel.by })} />
        <Select label="Width" value={panel.wide ? "full" : "normal"} options={{ normal: "Normal", full: "Full" }} change={(width) => set({ wide: width === "full" })} />
      </div>
      <div class="controls"><TextInput label="Search terms or LogQL" value={panel.query} placeholder="All lines" change={(query) => set({ query })} /></div>
      {panel.filters.length > 0 && <div class="controls"><FilterChips filters={panel.filters} change={(own) => set({ filters: own })} /></div>}
      {panel.type !== "lines" && panel.type !== "silent" && !isMetricQuery(panel.query)
        && <MeasureControls type={panel.type} query={logql(panel.query, [...panel.filters, ...filters])} range={range} measure={measure} change={set}>
          {panel.type === "top" && <RankingControls {...panel} change={set} />}
        </MeasureControls>}
      <section class="dashboard-panel panel-preview" aria-label="Preview" tabIndex={0}>
        <OfferTable.Provider value={() => undefined}><PanelContent panel={panel} scope={{ range, filters, now }} /></OfferTable.Provider>
      </section>
    </FormDialog>
  );
}
