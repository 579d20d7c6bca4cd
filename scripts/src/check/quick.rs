//! Which tests are quick. A quick test needs nothing but the binary and the programs of a minimal Linux system.

use super::long;

/// The modules of `tests/` with quick tests, unless they are long. All unit tests are quick too.
const MODULES: &[&str] = &[
    "access::audit",
    "access::authentication",
    "access::tenants",
    "cli::commands",
    "cli::demo",
    "cli::demo_files",
    "cli::imperfect_input",
    "cli::offline_repair",
    "cli::workers",
    "cluster::decommission",
    "cluster::doctor",
    "cluster::key_rotation",
    "cluster::membership",
    "cluster::peer_port",
    "cluster::scale_out",
    "deployment::memory",
    "deployment::process",
    "deployment::setup",
    "harness",
    "ingest::file_import",
    "ingest::loki_import",
    "ingest::pipeline",
    "ingest::rejections",
    "query::consistency",
    "query::formats",
    "query::live_tail",
    "sites::access",
    "sites::forwarding",
    "sites::joining",
    "sites::mistakes",
    "sites::queries",
    "sites::scale",
    "storage::crash",
    "storage::damage",
    "storage::index_damage",
];

/// Parts of the names of those tests among them that need another program.
const EXCEPTIONS: [&str; 7] = [
    "s3_conforms",
    "requests_in_sqlite",
    "damage_in_a_bucket",
    "a_bucket_is_imported",
    "a_bucket_with_a_private_ca",
    "the_same_through_rsyslog",
    "the_same_through_syslog_ng",
];

/// The quick tests as a filterset of `cargo nextest`.
pub(super) fn filterset() -> String {
    let modules = MODULES.join("|");
    let exceptions = EXCEPTIONS.join("|");

    format!("(not binary_id(grapevine::tests) or test(/^({modules})::/)) and not test(/{exceptions}/)")
}

/// The names that `cargo test` must skip. `listing` is the output of the end-to-end tests with `--list`.
pub(super) fn skipped(listing: &str) -> Vec<&str> {
    let is_quick = |name: &&str| MODULES.iter().any(|module| name.starts_with(&format!("{module}::")));

    names(listing)
        .filter(|name| !is_quick(name))
        .chain(EXCEPTIONS)
        .chain(long::TESTS.iter().copied())
        .collect()
}

/// The names that `cargo test` must skip to run only the quick unit tests.
pub(super) fn all_end_to_end(listing: &str) -> Vec<&str> {
    names(listing).chain(EXCEPTIONS).collect()
}

fn names(listing: &str) -> impl Iterator<Item = &str> {
    listing.lines().filter_map(|line| line.strip_suffix(": test"))
}

#[cfg(test)]
mod tests {
    use super::{EXCEPTIONS, long, skipped};

    #[test]
    fn only_whole_module_names_make_a_test_quick() {
        let listing =
            "cli::demo::a: test\ncli::demo_more::b: test\nsites::scale::c: test\nsites::d: test\n\n4 tests\n";

        assert_eq!(
            skipped(listing),
            [&["cli::demo_more::b", "sites::d"][..], &EXCEPTIONS, long::TESTS].concat()
        );
    }
}
