// The small chart in a row of top values. It loads after the table.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

/** `values` resolves to undefined if its query fails. */
export function Trend({ values }: { readonly values: Promise<readonly number[] | undefined> }): JSX.Element {
  const [loaded, setLoaded] = useState<readonly number[] | undefined>([]);
  useEffect(() => {
    let isCurrent = true;
    setLoaded([]);
    void values.then((found) => isCurrent && setLoaded(found));

    return () => void (isCurrent = false);
  }, [values]);
  if (!loaded) return <small>unavailable</small>;

  const largest = Math.max(...loaded);
  const bars = loaded.map((value, index) => (value > 0 ? `M${index} 1v${-Math.max(0.08, value / largest)}h.8V1z` : ""));
  return (
    <svg viewBox={`0 0 ${loaded.length || 1} 1`} preserveAspectRatio="none" aria-hidden="true"><path d={bars.join("")} /></svg>
  );
}
