// A table of the values of labels or fields with the highest results.

import type { JSX } from "preact";
import { labelNames, spoken } from "../complete";
import type { CsvRow } from "../csv";
import { findMixedLabels, type Extraction } from "../extraction";
import type { Fetcher } from "../loader";
import { grouped } from "../number";
import { LEVEL, SERVICE, type Kept, type Source } from "../query";
import { TableDownload } from "../table-download";
import type { Warning } from "../warnings";
import { fetchGroups, seriesLimit, seriesName, type DataRequest, type Group } from "./data";
import { formatValue, FUNCTIONS, groupNames, isAdditive, isMetricQuery, unitOf, withBaseUnit } from "./measure";
import { NoData } from "./no-data";

/** Limits the size of the response for a download. `limits.max_query_series` is usually lower. */
const DOWNLOAD_ROWS_MAX = 100_000;

/** The cheapest kind of filter that finds the lines of a group. */
async function filterSource(fetcher: Fetcher, { query, range }: DataRequest, name: string, extraction: Extraction): Promise<Source> {
  if (name === LEVEL) return "line";
  if (name === SERVICE) return "label";
  if (extraction !== "line" || isMetricQuery(query) || !(await labelNames()).includes(name)) return extraction;
  return (await findMixedLabels(fetcher, query, [name], range)).length ? "line" : "label";
}

/** As many groups as a query may return. */
async function allGroups(fetcher: Fetcher, request: DataRequest, extraction: Extraction, warn: (warning: Warning) => void): Promise<Group[]> {
  try {
    const { groups } = await fetchGroups(fetcher, request, DOWNLOAD_ROWS_MAX + 1, extraction);
    if (groups.length > DOWNLOAD_ROWS_MAX) warn({ text: `it has only the top ${grouped(DOWNLOAD_ROWS_MAX)} rows` });
    return groups.slice(0, DOWNLOAD_ROWS_MAX);
  } catch (error) {
    const limit = seriesLimit(error);
    if (!limit) throw error;

    warn({ text: `it has only the top ${grouped(limit)} rows; narrow the search or raise limits.max_query_series` });
    return (await fetchGroups(fetcher, request, limit, extraction)).groups;
  }
}

/** A click on a value calls `filter`, and a click on its result calls `showLines`. */
export async function loadTopValues(fetcher: Fetcher, request: DataRequest, limit: number, filter: (kept: Kept) => void, showLines: (kept: Kept[]) => void): Promise<JSX.Element> {
  const { measure } = request;
  const { groups, extraction } = await fetchGroups(fetcher, request, limit + 1);
  if (!groups.length) return <NoData measure={measure} />;

  const isMetric = isMetricQuery(request.query);
  const isCut = groups.length > limit;
  const hasShares = !isMetric && isAdditive(measure) && groups.every(({ value }) => value >= 0);
  // The total must include the groups that are not listed.
  const all = hasShares && isCut ? (await fetchGroups(fetcher, { ...request, measure: { ...measure, by: "" } }, 1)).groups : groups;
  const total = all.reduce((sum, { value }) => sum + value, 0) || 1;
  const largest = Math.max(...groups.map(({ value }) => Math.abs(value) || 0));

  const names = groupNames(measure.by);
  const columns = await Promise.all(names.map(async (name) => ({ name, source: await filterSource(fetcher, request, name, extraction) })));
  const filtersOf = ({ labels }: Group): Kept[] => columns.map(({ name, source }) => ({ name, value: labels[name] ?? "", not: false, source }));
  const headings = isMetric ? ["series"] : names.map(spoken);
  const resultHeading = isMetric ? "value" : measure.function === "count" ? "lines" : FUNCTIONS[measure.function].toLowerCase();

  const csvRows = async (downloader: Fetcher, warn: (warning: Warning) => void): Promise<CsvRow[]> => [
    [...headings, withBaseUnit(resultHeading, measure), ...(hasShares ? ["share (%)"] : [])],
    ...(isCut ? await allGroups(downloader, request, extraction, warn) : groups).map(({ labels, value }) => [
      ...(isMetric ? [seriesName(labels)] : names.map((name) => labels[name])),
      value,
      ...(hasShares ? [Number(((100 * value) / total).toFixed(3))] : []),
    ]),
  ];

  const resultCell = (group: Group): JSX.Element | string => {
    const text = formatValue(group.value, unitOf(measure));
    return isMetric ? text : <button type="button" class="count" title="Show these lines" onClick={() => showLines(filtersOf(group))}>{text}</button>;
  };
  const nameCells = (group: Group): (JSX.Element | string)[] => {
    if (isMetric) return [seriesName(group.labels) || "all"];
    return filtersOf(group).map((kept) => (kept.value ? <button type="button" class="do" title={kept.value} onClick={() => filter(kept)}>{kept.value}</button> : <small>none</small>));
  };

  return (
    <>
      <table class="top-values" style={{ "--names": String(headings.length) }}>
        <thead><tr>
          {headings.map((heading) => <th scope="col">{heading}</th>)}
          <th scope="col" class="n">{resultHeading}</th>
          {hasShares && <th scope="col" class="n">share</th>}
          <th scope="col"><span class="unseen">relative size</span></th>
        </tr></thead>
        <tbody>{groups.slice(0, limit).map((group) => (
          <tr key={JSON.stringify(group.labels)}>
            {nameCells(group).map((content) => <td class="group">{content}</td>)}
            <td class="n">{resultCell(group)}</td>
            {hasShares && <td class="n">{((100 * group.value) / total).toFixed(1)}%</td>}
            <td><svg viewBox="0 0 1 1" preserveAspectRatio="none" aria-hidden="true"><rect width={Math.abs(group.value) / largest || 0} height="1" /></svg></td>
          </tr>
        ))}</tbody>
      </table>
      {isCut && <small>Showing the top {limit}.</small>}
      <TableDownload name="top-values" time={request.range.from} rows={csvRows} />
    </>
  );
}
