// The list of the tenant's custom formats.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { FormDialog } from "../form-dialog";
import { messageOf } from "../loader";
import { may } from "../session";
import { customFormats, deleteFormat, type Format } from "./client";

export function CustomFormats(): JSX.Element | null {
  const [formats, setFormats] = useState<readonly Format[]>([]);
  const [error, setError] = useState("");
  const [deleting, setDeleting] = useState("");

  useEffect(() => {
    if (!deleting) customFormats().then(setFormats, (failure) => setError(messageOf(failure)));
  }, [deleting]);

  if (error) return <p><small>Failed to list the custom formats: {error}</small></p>;
  if (!formats.length) return null;

  return (
    <section class="custom-formats" aria-label="Custom formats">
      <h2>Custom formats</h2>
      <ul>
        {formats.map(({ name, fields, definition }) => (
          <li key={name}>
            <details><summary>{name} <small>{fields.join(", ")}</small></summary><pre tabIndex={0}>{definition}</pre></details>
            {may("write") && <button type="button" class="do" onClick={() => setDeleting(name)}>Delete<span class="unseen"> {name}</span></button>}
          </li>
        ))}
      </ul>
      {deleting && <FormDialog title="Delete format" action="Delete" submit={async () => void (await deleteFormat(deleting))} close={() => setDeleting("")}>
        <p>The searches, dashboards and rules of all users will lose the fields of <b>{deleting}</b>. The lines do not change.</p>
      </FormDialog>}
    </section>
  );
}
