//! Finds the start of a pattern that is specific enough to suspect its message in a line.
//!
//! Signatures are part of the DFA of the built-in formats, so that only the lines that have one pay for `near_match`.

use regex_syntax::hir::{Hir, HirKind};

/// The weight of the literal text in a signature. With less, more foreign lines are searched for a near match. With more,
/// a larger part of each line must be as its pattern expects.
const WEIGHT_MIN: usize = 21;

/// The signature of a pattern, unless it has too little literal text. The header that it shares with the `general` pattern of
/// its format does not count.
pub(super) fn signature(pattern: &Hir, general: Option<&Hir>) -> Option<Hir> {
    let shared = general.map_or(0, |general| shared_parts(pattern, general));
    let (header, rest) = parts(pattern).split_at(shared);

    Some(Hir::concat([header, &[start(rest, WEIGHT_MIN)?]].concat()))
}

/// The number of equal parts at the start of two patterns.
pub(super) fn shared_parts(one: &Hir, other: &Hir) -> usize {
    parts(one).iter().zip(parts(other)).take_while(|(a, b)| a == b).count()
}

fn parts(hir: &Hir) -> &[Hir] {
    if let HirKind::Concat(parts) = hir.kind() { parts } else { std::slice::from_ref(hir) }
}

/// The shortest start of a sequence that has a weight. Literals stay whole.
fn start(sequence: &[Hir], mut needed: usize) -> Option<Hir> {
    let mut taken: Vec<Hir> = Vec::new();

    for part in sequence {
        let own = weight(part);
        if own < needed {
            needed -= own;
            taken.push(part.clone());
            continue;
        }

        taken.push(match part.kind() {
            HirKind::Capture(group) => start(parts(&group.sub), needed)?,
            HirKind::Concat(inner) => start(inner, needed)?,
            HirKind::Alternation(branches) => {
                Hir::alternation(branches.iter().filter_map(|branch| start(parts(branch), needed)).collect())
            }
            _ => part.clone(),
        });
        return Some(Hir::concat(taken));
    }
    None
}

/// The weight of the literal text that each match has. Punctuation says more about a line than a letter does.
fn weight(hir: &Hir) -> usize {
    let of_byte = |byte: &u8| match byte {
        b' ' => 0,
        _ if byte.is_ascii_alphanumeric() => 2,
        _ => 3,
    };

    match hir.kind() {
        HirKind::Literal(text) => text.0.iter().map(of_byte).sum(),
        HirKind::Capture(group) => weight(&group.sub),
        HirKind::Concat(parts) => parts.iter().map(weight).sum(),
        HirKind::Alternation(branches) => branches.iter().map(weight).min().unwrap_or_default(),
        HirKind::Repetition(repeated) if repeated.min > 0 => weight(&repeated.sub),
        _ => 0,
    }
}
