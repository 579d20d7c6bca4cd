// The dialogs that make fields of a pattern's placeholders, and then lead to their top values.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { Select, TextInput } from "../charts/controls";
import type { Row } from "../changes/model";
import { newestLines } from "../charts/long-ranges";
import { COMMON_NAMES } from "../field-names";
import { FormDialog } from "../form-dialog";
import { countLines } from "../intervals";
import { oneLine, type Line } from "../line";
import { fetcherOf, Loader, messageOf, type Fetcher } from "../loader";
import { grouped } from "../number";
import { page } from "../page";
import { FIELDS_STAGE } from "../query";
import type { Range } from "../when";
import { createFormat, customFormats } from "./client";
import { definitionOf, nameProblem, patternOf } from "./definition";
import { findTemplate, messageField } from "./mined";
import { isPlaceholder, type Part } from "./template";

/** The number of lines from which the first draft of a format is derived. */
const EXAMPLES = 100;
const VALUE_SHOWN_MAX = 60;
const SUGGESTIONS = COMMON_NAMES.filter((name) => name !== "log_format");

/** A pattern, and a period in which it has lines. */
export interface Subject {
  readonly row: Row;
  readonly range: Range;
}

interface Props extends Subject {
  close(): void;
}

interface Draft {
  readonly parts: readonly Part[];
  /** The message field that has the parts, unless the whole line has them. */
  readonly field: string | undefined;
  /** The names of the lines' labels and metadata. */
  readonly labels: readonly string[];
  /** A custom format whose fields the lines already have. */
  readonly existing: string | undefined;
}

const examplesOf = (fetcher: Fetcher, { row, range }: Subject): Promise<Line[]> => newestLines(fetcher, row.query + FIELDS_STAGE, range, EXAMPLES);
const hasFields = ({ parsed = {} }: Line, names: readonly string[]): boolean => names.length > 0 && names.every((name) => Object.hasOwn(parsed, name));
const shortened = (text: string): string => oneLine(text.length > VALUE_SHOWN_MAX ? `${text.slice(0, VALUE_SHOWN_MAX)}…` : text);

async function loadDraft(subject: Subject): Promise<Draft> {
  // A partial result still gives examples.
  const fetcher = fetcherOf(undefined, () => undefined);
  const [lines, formats] = await Promise.all([examplesOf(fetcher, subject), customFormats()]);
  const field = messageField(lines[0]?.text ?? "");

  const parts = await findTemplate(fetcher, subject.row, subject.range, lines, field);
  if (!parts.length) throw new Error("No line of this pattern can serve as an example.");
  if (!parts.some(isPlaceholder)) throw new Error("The lines of this pattern differ only in their timestamps.");

  // `log_format` names the built-in format if a line has both kinds.
  const existing = formats.find(({ name }) => lines.some(({ parsed }) => parsed?.log_format === name))
    ?? formats.find(({ fields }) => lines.some((line) => hasFields(line, fields)));

  return {
    parts,
    field,
    labels: lines.flatMap((line) => Object.keys({ ...line.stream, ...line.more }).filter((name) => !hasFields(line, [name]))),
    existing: existing?.name,
  };
}

function Placeholders({ parts, names, change }: { readonly parts: readonly Part[]; readonly names: readonly string[]; change(names: string[]): void }): JSX.Element {
  const placeholders = parts.filter(isPlaceholder);
  const rename = (renamed: Part, name: string): void => change(parts.map((part, at) => (part === renamed ? name.trim() : (names[at] ?? ""))));

  return (
    <>
      <pre tabIndex={0}>{parts.map((part) => (isPlaceholder(part) ? <mark><sup>{placeholders.indexOf(part) + 1}</sup>{shortened(part.text)}</mark> : oneLine(part.text)))}</pre>
      <div class="controls placeholders">
        {placeholders.map((part, at) => (
          <TextInput label={`${at + 1}: ${shortened(part.text)}`} placeholder="Field name" value={names[parts.indexOf(part)] ?? ""} suggestions={SUGGESTIONS} change={(name) => rename(part, name)} />
        ))}
      </div>
    </>
  );
}

function Saved({ fields, ...props }: Props & { readonly fields: readonly string[] }): JSX.Element {
  const { row, range, close } = props;
  const [by, setBy] = useState(fields[0] ?? "");

  const check = async (fetcher: Fetcher): Promise<JSX.Element> => {
    const withFields = row.query + FIELDS_STAGE + fields.map((name) => ` | ${name}!=""`).join("");
    const [count, total] = await Promise.all([countLines(fetcher, withFields, range), countLines(fetcher, row.query, range)]);
    return <p role="status" class={count < total ? "warn" : ""}>The fields are in {grouped(count)} of the {grouped(total)} lines of this pattern.</p>;
  };

  return (
    <FormDialog title="Format saved" action="Show top values" dismissal="Close" submit={async () => page.addTerms(row.terms, { view: "values", by, params: {}, range })} close={close}>
      <Loader inputs={fields} load={check} />
      <div class="controls"><Select<string> label="Field" value={by} options={Object.fromEntries(fields.map((name) => [name, name]))} change={setBy} /></div>
    </FormDialog>
  );
}

export function NameFields(props: Props): JSX.Element {
  const [draft, setDraft] = useState<Draft>();
  const [status, setStatus] = useState("Loading example lines…");
  const [names, setNames] = useState<readonly string[]>([]);
  const [typedName, setTypedName] = useState("");
  const [saved, setSaved] = useState<readonly string[]>();
  useEffect(() => void loadDraft(props).then(setDraft, (error) => setStatus(messageOf(error))), []);

  if (saved) return <Saved {...props} fields={saved} />;

  const parts = draft?.parts ?? [];
  const words = parts.flatMap(({ kind, text }) => (kind === "literal" && text.toLowerCase().match(/[a-z]{2,20}/g)) || []);
  const name = typedName || words.slice(0, 3).join("-");
  const definition = definitionOf(name, patternOf(parts, names, draft?.field));

  const submit = async (): Promise<void> => {
    const fields = names.filter(Boolean);
    const problem = nameProblem(name, fields, draft?.labels ?? []);
    if (problem) throw new Error(problem);

    await createFormat(name, definition);
    setSaved(fields);
  };

  return (
    <FormDialog title="Name fields" action="Save format" submit={submit} close={props.close}>
      {!draft ? <p role="status">{status}</p> : <>
        <p>Each value that you name becomes a field in all stored and future lines like this one.</p>
        {draft.existing && <p class="warn">These lines already have the fields of <b>{draft.existing}</b>. Only one custom format applies to a line, so this one may replace it or have no effect.</p>}
        <Placeholders parts={parts} names={names} change={setNames} />
        <div class="controls"><TextInput label="Format name" value={name} required change={(text) => setTypedName(text.trim())} /></div>
        <p>All users of this tenant can read the definition, which includes the text that is not highlighted.</p>
        <details><summary>Definition</summary><pre tabIndex={0}>{definition}</pre></details>
      </>}
    </FormDialog>
  );
}
