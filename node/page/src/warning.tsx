// Renders a message of the node, which puts names in backticks.

import type { ComponentChildren } from "preact";

export const withCode = (text: string): ComponentChildren => text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? <code>{part}</code> : part));
