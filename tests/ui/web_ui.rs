//! Tests the web UI in a real browser against a real node. The scripts in `tests/browser/` type, click and scroll like a user.

use std::path::Path;
use std::process::Command;

use crate::harness::browser::CHROMIUM;
use crate::harness::node::GRAPEVINE;
use crate::harness::tools::{skipped, tool};

/// The path of Debian's Firefox.
const FIREFOX: &str = "/usr/bin/firefox-esr";

#[test]
fn a_person_finds_reads_narrows_and_follows_lines_in_a_browser() {
    run_script("page.cjs");
}

#[test]
fn a_user_manages_rules_silences_and_receivers_in_a_browser() {
    run_script("alerts.cjs");
}

#[test]
fn line_details_filter_by_any_field_and_lead_to_traces() {
    run_script("details.cjs");
}

#[test]
fn the_fields_of_formats_are_shown_and_placeholders_become_fields() {
    run_script("formats.cjs");
}

#[test]
fn rows_show_summaries_and_keep_their_matches_and_originals() {
    run_script("rows.cjs");
}

#[test]
fn a_live_tail_shows_every_line_once_or_says_that_it_could_not() {
    run_script("live.cjs");
}

#[test]
fn navigation_history_themes_and_logout_work_in_a_browser() {
    run_script("navigation.cjs");
}

#[test]
fn a_user_pins_searches_and_edits_dashboards_in_a_browser() {
    run_script("dashboards.cjs");
}

#[test]
fn charts_work_for_any_field_and_have_local_intervals() {
    run_script("charts.cjs");
}

#[test]
fn pins_exports_and_saved_searches_keep_what_was_shown() {
    run_script("saving.cjs");
}

#[test]
fn the_manual_has_working_links_and_answers_questions_in_a_browser() {
    run_script("manual.cjs");
}

#[test]
fn a_hub_shows_lines_as_sites_respond_and_lists_its_sites_in_a_browser() {
    run_script("hub.cjs");
}

#[test]
fn the_numbers_of_all_views_equal_a_brute_force_result() {
    run_script("numbers.cjs");
}

#[test]
fn an_incident_is_read_and_turned_into_alerts_in_a_browser() {
    run_script("incident.cjs");
}

#[test]
fn a_spike_is_compared_with_its_baselines_in_a_browser() {
    run_script("changes.cjs");
}

#[test]
fn a_silent_host_is_found_silenced_and_retired_in_a_browser() {
    run_script("hosts.cjs");
}

#[test]
fn clicks_change_the_filters_and_the_time_range_in_a_browser() {
    run_script("filters.cjs");
}

#[test]
fn a_reader_keeps_the_place_and_copies_folds_and_finds_lines_in_a_browser() {
    run_script("reading.cjs");
}

#[test]
fn a_note_corrects_a_search_in_a_browser() {
    run_script("notes.cjs");
}

#[test]
fn the_first_page_shows_what_needs_attention_in_a_browser() {
    run_script("attention.cjs");
}

#[test]
fn the_journal_is_read_by_its_derived_services_in_a_browser() {
    run_script("services.cjs");
}

#[test]
fn failures_are_visible_and_old_data_is_marked_in_a_browser() {
    run_script("failures.cjs");
}

#[test]
fn ordinary_input_is_accepted_in_a_browser() {
    run_script("input.cjs");
}

#[test]
fn a_person_finds_reads_narrows_and_follows_lines_in_firefox() {
    run_in("FIREFOX", FIREFOX, "page.cjs");
}

#[test]
fn a_reader_keeps_the_place_and_copies_folds_and_finds_lines_in_firefox() {
    run_in("FIREFOX", FIREFOX, "reading.cjs");
}

#[test]
fn a_spike_is_compared_with_its_baselines_in_firefox() {
    run_in("FIREFOX", FIREFOX, "changes.cjs");
}

fn run_script(name: &str) {
    run_in("CHROMIUM", CHROMIUM, name);
}

/// Runs a script in a browser, whose path it reads from this environment variable.
fn run_in(variable: &str, browser: &str, name: &str) {
    let Some(modules) = tool("node/node_modules/axe-core") else { return };
    if !Path::new(browser).exists() {
        skipped(&format!("there is no {browser}; run `cargo xtask tools`"));
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/browser").join(name);
    let mut command = Command::new("node");
    command.arg(script).arg(GRAPEVINE).arg(dir.path());
    command.env("NODE_PATH", modules.parent().unwrap()).env_remove("PAGE").env_remove("FIREFOX");
    command.env(variable, browser);
    let output = command.output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));

    // A summary of failures shows only the first lines of each.
    let last_step = stdout.lines().last().unwrap_or_default();
    assert!(output.status.success(), "{name} failed after {last_step}\n{stderr}\n{stdout}");
}
