// Preferences in the browser's local storage. The UI also works when the storage is disabled, full or corrupt.

const PREFIX = "grapevine.";

export function load(key: string): unknown {
  try {
    return JSON.parse(localStorage.getItem(PREFIX + key) ?? "null");
  } catch {
    return null;
  }
}

/** Stores a value, or removes it if it is undefined. */
export function store(key: string, value: unknown): void {
  try {
    if (value === undefined) localStorage.removeItem(PREFIX + key);
    else localStorage.setItem(PREFIX + key, JSON.stringify(value));
  } catch {
    // Losing a preference is better than interrupting the user.
  }
}
