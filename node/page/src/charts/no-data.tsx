// Explains an empty result.

import type { JSX } from "preact";
import type { Measure } from "./measure";

export function NoData({ measure: { function: name, field, unit } }: { readonly measure: Measure }): JSX.Element {
  return <p role="status">{name === "count" ? "No data for the search and filters in this time range." : `No matching line in this time range has a ${unit === "bytes" ? "size" : unit} in the field ${field}.`}</p>;
}
