// A chart over time with its legend.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import type { Fetcher } from "../loader";
import { brief, lasted, type Range } from "../when";
import { Canvas, type CanvasProps } from "./canvas";
import { fetchCurves, type DataRequest } from "./data";
import { formatValue, isMetricQuery, unitOf } from "./measure";
import { NoData } from "./no-data";

/** More series would make drawing and hovering slow. */
const SERIES_MAX = 100;
const THEME_COLORS = 8;

/** After the theme's colors, hues follow each other at the golden angle, which keeps neighbors far apart. */
function seriesColor(index: number): string {
  if (index < THEME_COLORS) return `var(--c${index + 1})`;
  const [hue, shade] = [(index * 137.5) % 360, (index % 3) * 6];
  return `light-dark(oklch(${56 + shade}% 0.17 ${hue}), oklch(${60 + shade}% 0.17 ${hue}))`;
}

function Chart({ heading, ...props }: Omit<CanvasProps, "hover"> & { readonly heading: string }): JSX.Element {
  const { times, curves, unit } = props;
  const [hovered, hover] = useState<number | undefined>(undefined);
  const [selected, select] = useState("");
  const only = curves.find(({ name }) => name === selected);
  const lastHeading = useMemo(() => ((times.at(-1) ?? 0) > Date.now() ? "last (so far)" : "last"), [times]);
  const drawn = useMemo(() => (only ? [only] : curves), [curves, only]);
  return (
    <>
      <Canvas {...props} curves={drawn} hover={hover} />
      <div class="legend"><table>
        <thead><tr>
          <th scope="col">{heading}</th><th scope="col" class="n">{hovered === undefined ? lastHeading : brief(times[hovered] ?? 0)}</th>
          <th scope="col" class="n">min</th><th scope="col" class="n">max</th>
        </tr></thead>
        <tbody>{curves.map(({ name, color, values }) => {
          const numbers = values.filter((value) => value !== null);
          return (
            <tr key={name}>
              <td class="fill"><button type="button" title="Show only this series" aria-pressed={name === selected} onClick={() => select(name === selected ? "" : name)}>
                <i style={{ background: color }} />{name}
              </button></td>
              {[values.at(hovered ?? -1), Math.min(...numbers), Math.max(...numbers)].map((value) => <td class="n">{formatValue(value, unit)}</td>)}
            </tr>
          );
        })}</tbody>
      </table></div>
    </>
  );
}

/** With `edit`, the chart offers to edit its metric query. */
export async function loadChart(fetcher: Fetcher, request: DataRequest, zoom: (range: Range) => void, edit?: (logql: string) => void): Promise<JSX.Element> {
  const [{ times, step, curves, logql }, { default: library }] = await Promise.all([fetchCurves(fetcher, request), import("../plot")]);
  if (!curves.length) return <NoData measure={request.measure} />;
  const shown = curves.slice(0, SERIES_MAX);
  // Colors follow the names, so that they stay the same when a refresh changes the ranking.
  const names = shown.map(({ name }) => name).sort();
  const colored = shown.map((curve) => ({ ...curve, color: seriesColor(names.indexOf(curve.name)) }));
  const isMetric = isMetricQuery(request.query);
  const heading = isMetric ? "series" : `series, per ${lasted(step).replace(/^an? /, "")}`;
  return (
    <>
      {edit && !isMetric && <p><button type="button" class="do" onClick={() => edit(logql)}>Edit as LogQL</button></p>}
      {shown.length < curves.length && <p>Showing the {shown.length} largest of {curves.length} series.</p>}
      <Chart library={library} times={times} curves={colored} unit={unitOf(request.measure)} heading={heading} zoom={zoom} />
    </>
  );
}
