// A table of the values of labels or fields with the highest or lowest results.

import type { JSX } from "preact";
import { hub, type Params, type WarningFields } from "../api";
import { labelNames } from "../complete";
import type { CsvRow } from "../csv";
import { findMixedLabels, type Extraction } from "../extraction";
import { shownName, shownValue, spoken } from "../field-names";
import type { Fetcher } from "../loader";
import { grouped, many } from "../number";
import { DETECTED_SERVICE, LEVEL, SERVICE, type Kept, type Source } from "../query";
import { TableDownload } from "../table-download";
import { warningsOf, type Warning } from "../warnings";
import { countGroups, fetchGroups, fetchTrends, seriesLimit, seriesName, type DataRequest, type Group } from "./data";
import { formatValue, FUNCTIONS, groupNames, isAdditive, isMetricQuery, unitOf, withBaseUnit } from "./measure";
import { NoData } from "./no-data";
import { Trend } from "./trend";

/** Limits the size of the response for a download. `limits.max_query_series` is usually lower. */
const DOWNLOAD_ROWS_MAX = 100_000;

/** The cheapest kind of filter that finds the lines of a group. */
async function filterSource(fetcher: Fetcher, { query, range }: DataRequest, name: string, extraction: Extraction): Promise<Source> {
  if (name === LEVEL || name === DETECTED_SERVICE) return "line";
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

interface Options {
  readonly limit: number;
  /** Adds the number of distinct values and the trends, which take further queries. */
  readonly isDetailed?: boolean;
  /** Called for a click on a value. */
  filter(kept: Kept): void;
  /** Called for a click on a result. */
  showLines(kept: Kept[]): void;
}

export async function loadTopValues(fetcher: Fetcher, request: DataRequest, options: Options): Promise<JSX.Element> {
  const { limit, isDetailed, filter, showLines } = options;
  const { measure, containing, order } = request;
  const { groups, extraction } = await fetchGroups(fetcher, request, limit + 1);
  if (!groups.length) {
    return containing ? <p role="status">No value contains “{containing}”.</p> : <NoData measure={measure} />;
  }

  const isMetric = isMetricQuery(request.query);
  const isCut = groups.length > limit;
  const hasShares = !isMetric && isAdditive(measure) && groups.every(({ value }) => value >= 0);
  // The total must include the groups that are not listed.
  const all = hasShares && (isCut || containing) ? (await fetchGroups(fetcher, { ...request, measure: { ...measure, by: "" } }, 1)).groups : groups;
  const total = all.reduce((sum, { value }) => sum + value, 0) || 1;
  const largest = Math.max(...groups.map(({ value }) => Math.abs(value) || 0));

  const names = groupNames(measure.by);
  const columns = await Promise.all(names.map(async (name) => ({ name, source: await filterSource(fetcher, request, name, extraction) })));
  const filtersOf = ({ labels }: Group): Kept[] => columns.map(({ name, source }) => ({ name, value: labels[name] ?? "", not: false, source }));
  const headings = isMetric ? ["series"] : names.map(spoken);
  const resultHeading = isMetric ? "value" : measure.function === "count" ? "lines" : FUNCTIONS[measure.function].toLowerCase();

  const rows = groups.slice(0, limit);
  const nameOf = ({ labels }: Group): string => names.map((name) => labels[name] ?? "").join(" ").trim();
  if (order === "name") rows.sort((one, other) => nameOf(one).localeCompare(nameOf(other), "en", { numeric: true }));

  const noun = names.length > 1 ? "distinct combination" : "distinct value";
  const listed = many(groups.filter(({ labels }) => names.some((name) => labels[name])).length, noun);
  const distinct = isDetailed && isCut
    ? await countGroups(fetcher, request, extraction).then((count) => many(count, noun), () => `At least ${listed}`)
    : listed;
  const cutNotice = isCut && `Showing the ${order === "lowest" ? "bottom" : "top"} ${limit}.`;

  // The trends arrive after the warnings have been shown, so partial ones are not drawn.
  const strict: Fetcher = async <R,>(path: string, params: Params): Promise<R> => {
    const response = await fetcher<R & WarningFields>(path, params);
    if (warningsOf(response).length) throw new Error("the result is partial");
    return response;
  };
  const trends = isDetailed && !hub.hasSites && fetchTrends(strict, request, extraction, rows).catch(() => undefined);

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
  const nameCells = (group: Group): JSX.Element[] => {
    if (isMetric) return [<td class="group">{seriesName(group.labels, shownName) || "all"}</td>];
    return filtersOf(group).map((kept) => (
      <td class="group" aria-label={kept.value || "none"}><div>
        {kept.value
          ? <button type="button" class="do" title={kept.value} onClick={() => filter(kept)}>{shownValue(kept.name, kept.value)}</button>
          : <small>none</small>}
        <button type="button" class="exclude" aria-label={`Exclude ${kept.value || "none"}`}
          onClick={() => filter({ ...kept, not: true })} />
      </div></td>
    ));
  };

  return (
    <>
      {isDetailed && <p class="distinct">{distinct}{containing && ` with “${containing}”`}. {cutNotice}</p>}
      <table class="top-values" style={{ "--names": String(headings.length) }}>
        <thead><tr>
          {headings.map((heading) => <th scope="col">{shownName(heading)}</th>)}
          <th scope="col" class="n">{resultHeading}</th>
          {hasShares && <th scope="col" class="n">share</th>}
          <th scope="col" class="size"><span class="unseen">relative size</span></th>
          {trends && <th scope="col">trend</th>}
        </tr></thead>
        <tbody>{rows.map((group, index) => (
          <tr key={JSON.stringify(group.labels)}>
            {nameCells(group)}
            <td class="n">{resultCell(group)}</td>
            {hasShares && <td class="n">{((100 * group.value) / total).toFixed(1)}%</td>}
            <td class="size"><svg viewBox="0 0 1 1" preserveAspectRatio="none" aria-hidden="true"><rect width={Math.abs(group.value) / largest || 0} height="1" /></svg></td>
            {trends && <td class="over-time"><Trend values={trends.then((all) => all?.[index])} /></td>}
          </tr>
        ))}</tbody>
      </table>
      {isCut && !isDetailed && <small>{cutNotice}</small>}
      <TableDownload name="top-values" time={request.range.from} rows={csvRows} />
    </>
  );
}
