// Assigns colors to series.

import { createContext } from "preact";

const THEME_COLORS = 8;
/** Series can come and go while a dashboard stays open, so a palette with more names starts over. */
const NAMES_MAX = 10_000;

/** After the theme's colors, hues follow each other at the golden angle, which keeps neighbors far apart. */
function nthColor(index: number): string {
  if (index < THEME_COLORS) return `var(--c${index + 1})`;
  const [hue, shade] = [(index * 137.508) % 360, (index % 3) * 6];
  return `light-dark(oklch(${56 + shade}% 0.17 ${hue}), oklch(${60 + shade}% 0.17 ${hue}))`;
}

/** Remembers the color of each series, so that a refresh does not change it. */
export class Palette {
  private readonly colors = new Map<string, string>();

  colorOf(name: string): string {
    if (this.colors.size > NAMES_MAX) this.colors.clear();
    const color = this.colors.get(name) ?? nthColor(this.colors.size);
    this.colors.set(name, color);
    return color;
  }
}

/** Gives a series the same color in all charts of a dashboard. */
export const SharedPalette = createContext<Palette | undefined>(undefined);
