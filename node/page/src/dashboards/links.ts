// The URLs of dashboards, and of the searches behind their panels.

import { blank, write, type Search } from "../address";
import { page } from "../page";

export const searchLink = (search: Partial<Search>): string => `#${write({ ...blank(), ...search })}`;

export const dashboardLink = (name: string): string => searchLink({ ...page.search, view: "dashboards", params: { dashboard: name } });

export const openDashboard = (name: string): void => page.go({ view: "dashboards", params: { dashboard: name } });

/** Overrides settings of the open dashboard. */
export const override = (params: { range?: string; refresh?: string; filters?: string }): void => page.go({ params: { ...page.search.params, ...params } });
