// The search terms for errors. They select the same lines as `GET /errors`; a browser test compares the counts.

import type { Kept } from "./query";

const STATUS_FIELDS: readonly string[] = ["status", "status_code", "statusCode", "res.statusCode", "http.response.status_code"];

/** Requests with a 5xx status. Their level is usually `info` or unknown. */
export const FAILED_REQUESTS: string = STATUS_FIELDS.map((name) => `${name}:[500 TO 599]`).join(" OR ");

export const ERRORS: string = `level>=error OR ${FAILED_REQUESTS}`;

/** The same as a filter, whose chip has a short name. */
export const ERRORS_FILTER: Kept = { name: "", value: `(${ERRORS})`, not: false, source: "term" };
