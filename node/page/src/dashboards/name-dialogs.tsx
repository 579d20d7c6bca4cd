// The dialogs that store a dashboard under a new name, and then open it.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { TextInput } from "../charts/controls";
import { FormDialog } from "../form-dialog";
import { messageOf } from "../loader";
import { createDashboard } from "./client";
import { openDashboard } from "./links";

/** The node's limit on a request body. */
const FILE_BYTES_MAX = 256 << 10;

export function NameDialog({ action, initial = "", save, close }: { readonly action: string; readonly initial?: string; save(name: string): Promise<void>; close(): void }): JSX.Element {
  const [name, setName] = useState(initial);
  return (
    <FormDialog title={`${action} dashboard`} action={action} submit={() => save(name).then(() => openDashboard(name))} close={close}>
      <div class="controls"><TextInput label="Name" value={name} required change={(text) => setName(text.trim())} /></div>
    </FormDialog>
  );
}

async function readJson(file: File | undefined): Promise<unknown> {
  if (!file || file.size > FILE_BYTES_MAX) throw new Error(`Choose an exported dashboard of at most ${FILE_BYTES_MAX >> 10} KB.`);
  try {
    return JSON.parse(await file.text());
  } catch (error) {
    throw new Error(`The file is not valid JSON: ${messageOf(error)}`);
  }
}

export function ImportDialog({ close }: { close(): void }): JSX.Element {
  const [file, setFile] = useState<File>();
  const [typed, setTyped] = useState("");
  const name = typed.trim() || (file?.name.replace(/\.json$/i, "") ?? "");
  const submit = async (): Promise<void> => {
    await createDashboard(name, await readJson(file));
    openDashboard(name);
  };
  return (
    <FormDialog title="Import dashboard" action="Import" submit={submit} close={close}>
      <div class="controls"><label>JSON file<input type="file" accept=".json,application/json" required onChange={(event) => setFile(event.currentTarget.files?.[0])} /></label></div>
      <div class="controls"><TextInput label="Name" value={name} required change={setTyped} /></div>
    </FormDialog>
  );
}
