//! Checks the house rules that no other tool covers: every file has a module comment and a limited length
//! and width, and no test is ignored.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::run::{command, output, root};

/// Maximum number of lines in a source file.
const LINES_MAX: usize = 1000;
/// Maximum number of characters in a line. Rustfmt wraps code earlier, but leaves comments, most macros and any
/// statement with a long string as they are.
const COLUMNS_MAX: usize = 130;

/// Checks every Rust file that git knows of.
pub(crate) fn check() -> Result<()> {
    let list = ["ls-files", "--cached", "--others", "--exclude-standard", "*.rs"];
    let (listed, files) = output(&mut command("git", &list))?;
    ensure!(listed && !files.is_empty(), "git lists no source files; run the check in a git clone");
    let complaints: Vec<String> = files
        .lines()
        .map(|file| complaint(Path::new(file)))
        .filter_map(Result::transpose)
        .collect::<Result<_>>()?;
    ensure!(complaints.is_empty(), "house rule violations:\n{}", complaints.join("\n"));
    Ok(())
}

fn complaint(file: &Path) -> Result<Option<String>> {
    let path = root().join(file);
    if !path.exists() {
        return Ok(None);
    }
    let text = std::fs::read_to_string(&path).with_context(|| format!("read `{}`", path.display()))?;
    let lines = text.lines().count();
    let shown = file.display();
    Ok(match () {
        () if !text.starts_with("//!") => {
            Some(format!("{shown}: the file must start with a `//!` comment that says what it does"))
        }
        () if lines > LINES_MAX => {
            Some(format!("{shown}: {lines} lines exceed the limit of {LINES_MAX}; split the file"))
        }
        () if text.contains(concat!("#[", "ignore")) => {
            Some(format!("{shown}: a test is ignored; fix or delete it"))
        }
        () => text
            .lines()
            .position(is_too_wide)
            .map(|index| format!("{shown}:{}: the line exceeds {COLUMNS_MAX} columns; wrap it", index + 1)),
    })
}

/// A line with a raw string is exempt, because a backslash cannot continue one.
fn is_too_wide(line: &str) -> bool {
    let has_raw_string = ["r#\"", "r##\"", " r\"", "(r\""].iter().any(|start| line.contains(start));
    line.chars().count() > COLUMNS_MAX && !has_raw_string
}

#[cfg(test)]
mod tests {
    use super::{COLUMNS_MAX, is_too_wide};

    #[test]
    fn only_a_raw_string_may_exceed_the_width() {
        let text = "é".repeat(COLUMNS_MAX);

        assert!(!is_too_wide(&text));
        assert!(is_too_wide(&format!("f(\"{text} error\")")));
        assert!(!is_too_wide(&format!("f(r\"{text}\")")));
    }
}
