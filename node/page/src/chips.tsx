// Shows filters as chips that can be inverted and removed.

import type { JSX } from "preact";
import { describeFilter, filterWords, typedForm } from "./filters";
import type { Kept } from "./query";

interface Props {
  readonly filters: readonly Kept[];
  /** Only filters on labels apply to a metric query. */
  readonly isMetric?: boolean;
  change(filters: Kept[]): void;
}

export function FilterChips({ filters, isMetric, change }: Props): JSX.Element {
  const chip = (filter: Kept, index: number): JSX.Element => {
    const [subject, value] = filterWords(filter);
    const isIgnored = isMetric && filter.source !== "label";

    return (
      <span class={`chip${filter.not ? " not" : ""}${isIgnored ? " ignored" : ""}`}>
        <span title={isIgnored ? "Only label filters apply to a metric query" : typedForm(filter)}>
          {subject}<bdi>{value.split(/(<[_*]>)/).map((part, at) => (at % 2 ? <i>{part}</i> : part))}</bdi>
        </span>
        <button type="button" class="invert" title={filter.not ? "Show only these lines" : "Hide these lines"}
          aria-label={`Invert filter ${describeFilter(filter)}`}
          onClick={() => change(filters.with(index, { ...filter, not: !filter.not }))} />
        <button type="button" title="Remove" aria-label={`Remove filter ${describeFilter(filter)}`}
          onClick={() => change(filters.toSpliced(index, 1))}>×</button>
      </span>
    );
  };

  return <>{filters.map(chip)}</>;
}
