// The names of fields, and the order in which they are offered.

/** The names that all log formats share. */
export const COMMON_NAMES = ["client_ip", "user", "action", "outcome", "status", "duration", "client_port", "dest_ip", "dest_port", "log_format"];

/** Converts a key to a label name as LogQL's parsers do. */
export const labelName = (key: string): string => key.trim().replace(/\W/gu, "_").replace(/^\d/, "_$&");

const rank = (name: string): number => (COMMON_NAMES.includes(name) ? COMMON_NAMES.indexOf(name) : COMMON_NAMES.length);

/** A comparator that treats all other names as equal. */
export const commonFirst = (one: string, other: string): number => rank(one) - rank(other);

/** A field with the name of a label usually repeats it. The host in the file of a central syslog server does not. */
export const repeatsLabel = (name: string): boolean => name.endsWith("_extracted") && name !== "host_extracted";
