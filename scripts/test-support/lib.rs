//! What the tests of all crates share.
//!
//! It depends on every third-party crate of the workspace. Cargo selects the features of a dependency from the
//! packages that it builds, so `cargo test -p A` and `cargo test -p B` would each compile their own variant. Every
//! crate has this one as a dev-dependency, which makes the selection the same for all. `cargo xtask check` verifies that.

use std::path::Path;

/// Compares a generated page of the manual with its file. With `UPDATE_REFERENCE=1` it rewrites the file instead.
///
/// # Panics
/// The file differs from the generated text.
pub fn assert_current(file_name: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../node/manual").join(file_name);
    if std::env::var("UPDATE_REFERENCE").is_ok_and(|value| value == "1") {
        return std::fs::write(&path, generated).expect("the checkout is writable");
    }
    let committed = std::fs::read_to_string(&path).unwrap_or_default();
    let equal_lines = committed.lines().zip(generated.lines()).take_while(|(old, new)| old == new).count();
    assert!(
        committed == generated,
        "{file_name} is stale from line {}; regenerate it with `UPDATE_REFERENCE=1 cargo test --lib reference_is_current`",
        equal_lines + 1
    );
}
