//! Web pages in a real browser. The scripts are in `tests/browser/`.

/// The ring page in a real browser.
mod ring_page;
/// The web UI in a real browser.
mod web_ui;
