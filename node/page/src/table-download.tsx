// Downloads a table as CSV, with a button of its own or from the search's Download menu.

import { createContext, type JSX } from "preact";
import { useContext, useLayoutEffect } from "preact/hooks";
import { isAborted } from "./api";
import { BYTE_ORDER_MARK, csv, type CsvRow } from "./csv";
import { fileName, saveFile } from "./download";
import { fetcherOf, messageOf, type Fetcher } from "./loader";
import { notify } from "./notice";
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

/** Waits for a download, and says so if the file is missing or incomplete. The user may have left the view by then. */
export async function reportDownload(saving: Promise<Warning[]>): Promise<void> {
  notify("");

  const notice = await saving.then(incompleteNotice, (error: unknown) => (isAborted(error) ? "" : `The download failed: ${messageOf(error)}`));
  if (notice) notify(notice);
}

export function TableDownload(table: Table): JSX.Element | null {
  const offer = useContext(OfferTable);

  useLayoutEffect(() => {
    offer?.(table);
    return () => offer?.(undefined);
  });
  if (offer) return null;

  return (
    <div class="table-download">
      <button type="button" class="do" onClick={() => void reportDownload(saveTable(table))}>Download CSV</button>
    </div>
  );
}
