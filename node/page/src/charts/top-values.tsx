// A table of the values of a label or field with the highest results.

import type { JSX } from "preact";
import { labelNames, spoken } from "../complete";
import { findMixedLabels, type Extraction } from "../extraction";
import type { Fetcher } from "../loader";
import { LEVEL, SERVICE, type Kept, type Source } from "../query";
import { fetchGroups, seriesName, type DataRequest, type Group } from "./data";
import { formatValue, FUNCTIONS, isAdditive, isMetricQuery, unitOf } from "./measure";
import { NoData } from "./no-data";

/** The cheapest kind of filter that finds the lines of a group. */
async function filterSource(fetcher: Fetcher, { query, range, measure: { by: name } }: DataRequest, extraction: Extraction): Promise<Source> {
  if (name === LEVEL) return "line";
  if (name === SERVICE) return "label";
  if (extraction !== "line" || isMetricQuery(query) || !(await labelNames()).includes(name)) return extraction;
  return (await findMixedLabels(fetcher, query, [name], range)).length ? "line" : "label";
}

/** A click on a value calls `filter`, and a click on its result calls `showLines`. */
export async function loadTopValues(fetcher: Fetcher, request: DataRequest, limit: number, filter: (kept: Kept) => void, showLines: (kept: Kept) => void): Promise<JSX.Element> {
  const { measure } = request;
  const { groups, extraction } = await fetchGroups(fetcher, request, limit + 1);
  if (!groups.length) return <NoData measure={measure} />;
  const [isMetric, isCut] = [isMetricQuery(request.query), groups.length > limit];
  const hasShares = !isMetric && isAdditive(measure) && groups.every(({ value }) => value >= 0);
  // The total must include the groups that are not listed.
  const all = hasShares && isCut ? (await fetchGroups(fetcher, { ...request, measure: { ...measure, by: "" } }, 1)).groups : groups;
  const total = all.reduce((sum, { value }) => sum + value, 0) || 1;
  const largest = Math.max(...groups.map(({ value }) => Math.abs(value) || 0));
  const source = await filterSource(fetcher, request, extraction);
  const filterOf = ({ labels }: Group): Kept => ({ name: measure.by, value: labels[measure.by] ?? "", not: false, source });
  const resultCell = (group: Group): JSX.Element | string => {
    const text = formatValue(group.value, unitOf(measure));
    return isMetric ? text : <button type="button" class="count" title="Show these lines" onClick={() => showLines(filterOf(group))}>{text}</button>;
  };
  const nameCell = (group: Group): JSX.Element | string => {
    const { labels } = group;
    if (isMetric) return seriesName(labels) || "all";
    const value = labels[measure.by];
    return value ? <button type="button" class="do" title={value} onClick={() => filter(filterOf(group))}>{value}</button> : <small>none</small>;
  };
  return (
    <>
      <table class="top-values">
        <thead><tr>
          <th scope="col">{isMetric ? "series" : spoken(measure.by)}</th>
          <th scope="col" class="n">{isMetric ? "value" : measure.function === "count" ? "lines" : FUNCTIONS[measure.function].toLowerCase()}</th>
          {hasShares && <th scope="col" class="n">share</th>}
          <th scope="col"><span class="unseen">relative size</span></th>
        </tr></thead>
        <tbody>{groups.slice(0, limit).map((group) => (
          <tr key={seriesName(group.labels)}>
            <td>{nameCell(group)}</td>
            <td class="n">{resultCell(group)}</td>
            {hasShares && <td class="n">{((100 * group.value) / total).toFixed(1)}%</td>}
            <td><svg viewBox="0 0 1 1" preserveAspectRatio="none" aria-hidden="true"><rect width={Math.abs(group.value) / largest || 0} height="1" /></svg></td>
          </tr>
        ))}</tbody>
      </table>
      {isCut && <small>Showing the top {limit}.</small>}
    </>
  );
}
