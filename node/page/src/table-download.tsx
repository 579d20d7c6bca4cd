// Downloads a table as CSV, with a button of its own or from the search's Download menu.

import { createContext, type JSX } from "preact";
import { useContext, useLayoutEffect, useState } from "preact/hooks";
import { BYTE_ORDER_MARK, csv, type CsvRow } from "./csv";
import { fileName, saveFile } from "./download";
import { fetcherOf, messageOf, type Fetcher } from "./loader";
import { condensed } from "./sites/warnings";
import { distinct, type Warning } from "./warnings";

export interface Table {
  /** The start of the file name. */
  readonly name: string;
  /** The time in the file name. The default is the time of the download. */
  readonly time?: number;
  /** The header, followed by all rows, including those that the view leaves out. */
  rows(fetcher: Fetcher, warn: (warning: Warning) => void): CsvRow[] | Promise<CsvRow[]>;
}

/** Passes a table to a menu. */
export const OfferTable = createContext<((table: Table | undefined) => void) | undefined>(undefined);

/** Returns the warnings about missing rows. */
export async function saveTable({ name, time = Date.now(), rows }: Table, signal?: AbortSignal): Promise<Warning[]> {
  const warnings: Warning[] = [];
  const warn = (warning: Warning): void => void warnings.push(warning);
  const content = csv(await rows(fetcherOf(signal, warn), warn));

  saveFile(new Blob([BYTE_ORDER_MARK, content], { type: "text/csv" }), fileName(name, time, "csv"));
  return distinct(warnings);
}

export const incompleteNotice = (warnings: readonly Warning[]): string => (warnings.length ? `The file is incomplete: ${condensed(warnings).join("; ")}` : "");

export function TableDownload(table: Table): JSX.Element | null {
  const offer = useContext(OfferTable);
  const [notice, setNotice] = useState("");

  useLayoutEffect(() => {
    offer?.(table);
    return () => offer?.(undefined);
  });
  if (offer) return null;

  const save = (): void => void saveTable(table).then(incompleteNotice, messageOf).then(setNotice);
  return (
    <div class="table-download">
      {notice && <span class="warn" role="alert">{notice} </span>}
      <button type="button" class="do" onClick={save}>Download CSV</button>
    </div>
  );
}
