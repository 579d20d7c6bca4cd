// Selects a time zone for the duration of a test.
import { zone } from "../src/when";

export function inZone(name: string, run: () => void): void {
  const previous = zone.name;
  zone.name = name;

  try {
    run();
  } finally {
    zone.name = previous;
  }
}
