// The requests for log formats.

import { ask, change } from "../api";

export interface Format {
  readonly name: string;
  readonly fields: readonly string[];
  readonly built_in: boolean;
  readonly definition: string;
}

const pathOf = (name: string): string => `formats/${encodeURIComponent(name)}`;

export const listFormats = async (): Promise<Format[]> => (await ask<{ formats: Format[] }>("formats")).formats;

export const customFormats = async (): Promise<Format[]> => (await listFormats()).filter((format) => !format.built_in);

/** Fails if the name is in use, because a PUT would replace that format. */
export async function createFormat(name: string, definition: string): Promise<void> {
  if ((await listFormats()).some((format) => format.name === name)) throw new Error(`A format named “${name}” already exists. Choose another name.`);
  await change("PUT", pathOf(name), { definition });
}

export const deleteFormat = (name: string): Promise<string> => change("DELETE", pathOf(name));
