// The color theme. It follows the operating system unless the user has chosen one.

import { load, store } from "./storage";

export const THEMES = ["system", "light", "dark"] as const;
export type Theme = (typeof THEMES)[number];

const listeners = new Set<() => void>();
const notify = (): void => listeners.forEach((listener) => listener());

export const currentTheme = (): Theme => THEMES.find((theme) => theme === document.documentElement.dataset.theme) ?? "system";

export function setTheme(theme: Theme): void {
  document.documentElement.dataset.theme = theme;
  store("theme", theme === "system" ? undefined : theme);
  notify();
}

/** Applies the stored theme, and starts to watch the operating system's. */
export function initTheme(): void {
  document.documentElement.dataset.theme = THEMES.find((theme) => theme === load("theme")) ?? "system";
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", notify);
}

/** Calls `listener` after the colors have changed, for example to repaint a canvas. Returns a function that unsubscribes. */
export function onThemeChange(listener: () => void): () => void {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}
