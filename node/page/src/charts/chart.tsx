// A chart over time with its legend.

import type { JSX } from "preact";
import { useContext, useMemo, useState } from "preact/hooks";
import type { CsvRow } from "../csv";
import type { Fetcher } from "../loader";
import { grouped } from "../number";
import { TableDownload } from "../table-download";
import type { Warning } from "../warnings";
import { brief, lasted, rfc3339, type Range } from "../when";
import { Canvas, type CanvasProps } from "./canvas";
import { Palette, SharedPalette } from "./colors";
import { fetchCurves, type Curve, type DataRequest } from "./data";
import { formatValue, isAdditive, isMetricQuery, unitOf, withBaseUnit } from "./measure";
import { NoData } from "./no-data";

interface Props extends Omit<CanvasProps, "hover" | "curves"> {
  readonly curves: readonly Curve[];
  readonly heading: string;
}

function Chart({ heading, ...props }: Props): JSX.Element {
  const { starts, times, isStacked, unit, partial } = props;
  const [palette] = useState(useContext(SharedPalette) ?? new Palette());
  const curves = useMemo(() => props.curves.map((curve) => ({ ...curve, color: palette.colorOf(curve.name) })), [props.curves]);
  const [hovered, hover] = useState<number | undefined>(undefined);
  const [selected, select] = useState("");
  const only = curves.find(({ name }) => name === selected);
  const lastWhole = times.findLastIndex((_, index) => !partial.includes(index));
  const overall = (values: Curve["values"]): number | null | undefined =>
    (isStacked ? values.reduce<number>((sum, value) => sum + (value ?? 0), 0) : values[lastWhole]);
  const drawn = useMemo(() => (only ? [only] : curves), [curves, only]);
  return (
    <>
      <Canvas {...props} curves={drawn} hover={hover} />
      <div class="legend"><table>
        <thead><tr>
          <th scope="col">{heading}</th><th scope="col" class="n">{hovered === undefined ? (isStacked ? "total" : "last") : `${brief(starts[hovered] ?? 0)}${partial.includes(hovered) ? " (partial)" : ""}`}</th>
          <th scope="col" class="n">max</th>
        </tr></thead>
        <tbody>{curves.map(({ name, title, color, values }) => {
          const numbers = values.filter((value) => value !== null);
          return (
            <tr key={name}>
              <td class="fill"><button type="button" title="Show only this series" aria-pressed={name === selected} onClick={() => select(name === selected ? "" : name)}>
                <i style={{ background: color }} />{title}
              </button></td>
              {[hovered === undefined ? overall(values) : values[hovered], Math.max(...numbers)].map((value) => <td class="n">{formatValue(value, unit)}</td>)}
            </tr>
          );
        })}</tbody>
      </table></div>
    </>
  );
}

/** With `edit`, the chart offers to edit its metric query. */
export async function loadChart(fetcher: Fetcher, request: DataRequest, zoom: (range: Range) => void, edit?: (logql: string) => void): Promise<JSX.Element> {
  const [{ starts, times, step, curves, total, logql }, { default: library }] = await Promise.all([fetchCurves(fetcher, request), import("../plot")]);
  if (!curves.length) return <NoData measure={request.measure} />;
  const isMetric = isMetricQuery(request.query);
  const { from, to } = request.range;
  const partial = isMetric ? [] : times.flatMap((end, index) => ((starts[index] ?? end) < from || end > Math.min(to, Date.now()) ? [index] : []));
  const isStacked = !isMetric && isAdditive(request.measure) && curves.every(({ values }) => values.every((value) => (value ?? 0) >= 0));
  const heading = isMetric ? "series" : `series, per ${lasted(step).replace(/^an? /, "")}`;

  const csvRows = (_: Fetcher, warn: (warning: Warning) => void): CsvRow[] => {
    if (curves.length < total) warn({ text: `it has only the ${curves.length} largest of ${grouped(total)} series` });

    const interval = (end: number, index: number): number[] => (isMetric ? [end] : [Math.max(from, starts[index] ?? end), Math.min(to, end)]);
    return [
      [...(isMetric ? ["time"] : ["from", "to"]), ...curves.map(({ name }) => withBaseUnit(name, request.measure))],
      ...times.map((end, index) => [...interval(end, index).map((at) => rfc3339(at)), ...curves.map(({ values }) => values[index])]),
    ];
  };

  return (
    <>
      {edit && logql && !isMetric && <p><button type="button" class="do" onClick={() => edit(logql)}>Edit as LogQL</button></p>}
      {curves.length < total && <p>Showing the {curves.length} largest of {grouped(total)} series.</p>}
      <Chart library={library} starts={starts} times={times} isStacked={isStacked} curves={curves} partial={partial} unit={unitOf(request.measure)} heading={heading} zoom={zoom} />
      <TableDownload name="chart" time={from} rows={csvRows} />
    </>
  );
}
