//! Combines glob patterns for paths.

/// The text of a pattern that matches what any of these absolute patterns does.
pub fn any_of(patterns: impl Iterator<Item = String>) -> String {
    let escape = |pattern: String| {
        let (mut text, mut depth, mut is_escaped) = (String::new(), 0_usize, false);
        for c in pattern.chars() {
            match c {
                _ if is_escaped => {}
                ',' | '}' if depth == 0 => text.push('\\'),
                '{' => depth += 1,
                '}' => depth -= 1,
                _ => {}
            }
            is_escaped = c == '\\' && !is_escaped;
            text.push(c);
        }
        text
    };

    format!("/{{{}}}", patterns.map(escape).collect::<Vec<_>>().join(","))
}
