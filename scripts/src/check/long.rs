//! What only `cargo xtask check --long` runs, besides the simulator's tests in modules named `long`.

/// Parts of the names of the long end-to-end tests. They are slow, and faster tests cover most of what they guard.
pub(super) const TESTS: &[&str] = &[
    // `storage::disk_ledger` and the simulator also test eviction.
    "storage::disk_years::",
    // It measures memory, and the other tests of sites check the results.
    "sites::scale::",
    // It pushes gigabytes. `deployment::memory` and the unit tests check the limits one by one.
    "deployment::overload::",
    // It installs 2 GB of software. A recording of its logs is replayed in every run.
    "reference_host::live::",
    // It needs a build of the previous release. The stores of all releases are opened in every run.
    "rolling_upgrade::",
    // The same scripts also run in Chromium.
    "_in_firefox",
];

/// The further seeds of the property tests. All other runs use the one in `.cargo/config.toml`.
pub(super) const PROPERTY_SEEDS: [u64; 3] = [2, 3, 4];

/// All long tests as a filterset of `cargo nextest`.
pub(super) fn filterset() -> String {
    let end_to_end: String = TESTS.iter().map(|name| format!(" or test(~{name})")).collect();

    format!(
        "((package(grapevine-simulations) and test(/(^|::)long::/)) \
         or (binary_id(grapevine::tests) and (none(){end_to_end})))"
    )
}
