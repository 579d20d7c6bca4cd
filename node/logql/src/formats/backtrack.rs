//! Finds the captures of a pattern that is known to match.
//!
//! The engines of `regex-automata` that report captures take a step for each byte, which is most of the cost of a format.
//! Log patterns consist of literals and of runs of one class, which this engine reads in tight loops. It gives up after a
//! number of steps that is linear in the text, and the caller then uses the library.

use regex_automata::util::primitives::NonMaxUsize;
use regex_syntax::hir::{Class, Hir, HirKind, Look, Repetition};

const INSTRUCTIONS_MAX: usize = 4096;
/// These two limit the time, and the size of the stack.
const STEPS_PER_BYTE: usize = 32;
const STEPS_MAX: usize = 1 << 16;

type ByteSet = Box<[bool; 256]>;

#[derive(Debug)]
enum Instruction {
    Literal(Box<[u8]>),
    /// As many bytes of a set as possible.
    Run {
        set: ByteSet,
        min: usize,
        max: usize,
    },
    /// Continues at the first instruction, or else at the second.
    Split(usize, usize),
    Jump(usize),
    Save(usize),
    End,
    WordBoundary,
}

#[derive(Debug)]
enum Frame {
    /// Continues with an instruction at each position from `at` down to `last`.
    Retry {
        next: usize,
        at: usize,
        last: usize,
    },
    Restore(usize, Option<NonMaxUsize>),
}

/// Buffers kept from line to line.
#[derive(Debug, Default)]
pub(super) struct CaptureScratch {
    /// The start and the end of each group.
    pub(super) slots: Vec<Option<NonMaxUsize>>,
    stack: Vec<Frame>,
}

#[derive(Debug)]
pub(super) struct Program(Vec<Instruction>);

impl Program {
    /// Returns `None` for an expression that is large or unusual.
    pub(super) fn compile(hir: &Hir) -> Option<Self> {
        let mut program = Program(Vec::new());

        program.add(hir).map(|()| program)
    }

    fn push(&mut self, instruction: Instruction) -> Option<()> {
        (self.0.len() < INSTRUCTIONS_MAX).then(|| self.0.push(instruction))
    }

    /// Reserves the place of an instruction whose target is not known yet.
    fn reserve(&mut self) -> Option<usize> {
        self.push(Instruction::End).map(|()| self.0.len() - 1)
    }

    fn add(&mut self, hir: &Hir) -> Option<()> {
        match hir.kind() {
            HirKind::Empty => Some(()),
            HirKind::Literal(literal) => self.push(Instruction::Literal(literal.0.clone())),
            HirKind::Class(_) => self.push(Instruction::Run { set: byte_set(hir)?, min: 1, max: 1 }),
            HirKind::Look(Look::End) => self.push(Instruction::End),
            HirKind::Look(Look::WordAscii) => self.push(Instruction::WordBoundary),
            HirKind::Look(_) => None,
            HirKind::Concat(parts) => parts.iter().try_for_each(|part| self.add(part)),
            HirKind::Alternation(branches) => self.add_alternation(branches),
            HirKind::Repetition(repetition) => self.add_repetition(repetition),
            HirKind::Capture(group) => {
                self.push(Instruction::Save(2 * group.index as usize))?;
                self.add(&group.sub)?;
                self.push(Instruction::Save(2 * group.index as usize + 1))
            }
        }
    }

    fn add_alternation(&mut self, branches: &[Hir]) -> Option<()> {
        let (last, others) = branches.split_last()?;
        let mut jumps = Vec::new();

        for branch in others {
            let split = self.reserve()?;
            self.add(branch)?;
            jumps.push(self.reserve()?);
            self.0[split] = Instruction::Split(split + 1, self.0.len());
        }
        self.add(last)?;

        for jump in jumps {
            self.0[jump] = Instruction::Jump(self.0.len());
        }
        Some(())
    }

    fn add_repetition(&mut self, Repetition { min, max, greedy, sub }: &Repetition) -> Option<()> {
        if *greedy && let Some(set) = byte_set(sub) {
            return self.push(Instruction::Run {
                set,
                min: *min as usize,
                max: max.map_or(usize::MAX, |max| max as usize),
            });
        }
        if *max != Some(1) && sub.properties().minimum_len()? == 0 {
            return None;
        }

        (0..*min).try_for_each(|_| self.add(sub))?;
        let mut splits = Vec::new();
        for _ in 0..max.map_or(1, |max| max - min) {
            splits.push(self.reserve()?);
            self.add(sub)?;
        }
        if max.is_none() {
            self.push(Instruction::Jump(splits[0]))?;
        }

        let end = self.0.len();
        for split in splits {
            self.0[split] =
                if *greedy { Instruction::Split(split + 1, end) } else { Instruction::Split(end, split + 1) };
        }
        Some(())
    }

    /// Fills the slots of the match that ends at `end`. Returns `None` if it has given up.
    pub(super) fn run(&self, text: &[u8], end: usize, scratch: &mut CaptureScratch) -> Option<()> {
        let CaptureScratch { slots, stack } = scratch;
        let is_word =
            |at: usize| text.get(at).is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        let mut steps_left = (self.0.len() + STEPS_PER_BYTE * end).min(STEPS_MAX);
        let mut next: usize = 0;
        let mut at: usize = 0;
        stack.clear();

        while let Some(instruction) = self.0.get(next) {
            let rest = &text[at..end];
            let start = at;
            let mut holds = true;
            next += 1;

            match instruction {
                Instruction::Literal(literal) => {
                    at += literal.iter().zip(rest).take_while(|(a, b)| a == b).count();
                    holds = at - start == literal.len();
                }
                Instruction::Run { set, min, max } => {
                    let rest = &rest[..rest.len().min(*max)];
                    at += rest.iter().position(|byte| !set[usize::from(*byte)]).unwrap_or(rest.len());
                    holds = at - start >= *min;
                    if at - start > *min {
                        stack.push(Frame::Retry { next, at: at - 1, last: start + min });
                    }
                }
                Instruction::Split(first, second) => {
                    stack.push(Frame::Retry { next: *second, at, last: at });
                    next = *first;
                }
                Instruction::Jump(target) => next = *target,
                Instruction::Save(slot) => {
                    stack.push(Frame::Restore(
                        *slot,
                        std::mem::replace(&mut slots[*slot], NonMaxUsize::new(at)),
                    ));
                }
                Instruction::End => holds = at == text.len(),
                Instruction::WordBoundary => holds = is_word(at) != at.checked_sub(1).is_some_and(is_word),
            }

            steps_left = steps_left.checked_sub(1 + at - start)?;
            if !holds {
                (next, at) = self.backtrack(text, stack, slots)?;
            }
        }
        Some(())
    }

    /// The instruction and the position of the next attempt.
    fn backtrack(
        &self,
        text: &[u8],
        stack: &mut Vec<Frame>,
        slots: &mut [Option<NonMaxUsize>],
    ) -> Option<(usize, usize)> {
        loop {
            match stack.pop()? {
                Frame::Restore(slot, value) => slots[slot] = value,
                Frame::Retry { next, at, last } => {
                    let found = match &self.0[next..] {
                        [Instruction::Literal(literal), ..]
                        | [Instruction::Save(_), Instruction::Literal(literal), ..] => {
                            (last..at + 1).rfind(|at| text.get(*at) == literal.first())
                        }
                        _ => Some(at),
                    };
                    let Some(at) = found else { continue };

                    if at > last {
                        stack.push(Frame::Retry { next, at: at - 1, last });
                    }
                    return Some((next, at));
                }
            }
        }
    }
}

fn byte_set(hir: &Hir) -> Option<ByteSet> {
    let class = match hir.kind() {
        HirKind::Class(Class::Bytes(class)) => class.clone(),
        HirKind::Class(Class::Unicode(class)) => class.to_byte_class()?,
        _ => return None,
    };

    let mut set = Box::new([false; 256]);
    class.iter().for_each(|range| set[usize::from(range.start())..=usize::from(range.end())].fill(true));
    Some(set)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{ProptestConfig, Strategy, prop, prop_oneof, proptest};
    use regex_automata::meta::Regex;
    use regex_automata::{Anchored, Input};
    use regex_syntax::ParserBuilder;

    use super::{CaptureScratch, Program};
    use crate::formats::built_in;

    fn expression() -> impl Strategy<Value = String> {
        r"a|b|ab| |\[ab\]|\.|\.|\\b|\$|".prop_recursive(4, 16, 3, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| parts.concat()),
                prop::collection::vec(inner.clone(), 1..3).prop_map(|parts| format!("({})", parts.join("|"))),
                (inner, r"([*+?]|\{2\}|\{1,3\}|\{2,\})\??")
                    .prop_map(|(sub, times)| format!("(?:{sub}){times}")),
            ]
        })
    }

    #[test]
    fn all_built_in_patterns_are_supported() {
        for format in built_in() {
            assert!(
                format.messages.iter().all(|one| Program::compile(&one.pattern.hir).is_some()),
                "{}",
                format.name()
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn the_captures_equal_those_of_the_library(source in expression(), texts in prop::collection::vec("[ab ]{0,7}", 20)) {
            let hir = ParserBuilder::new().unicode(false).utf8(false).build().parse(&format!("({source})")).unwrap();
            let regex = Regex::builder().build_from_hir(&hir).unwrap();
            let Some(program) = Program::compile(&hir) else { return Ok(()) };

            for text in texts {
                let mut expected = vec![None; regex.group_info().slot_len()];
                let mut scratch = CaptureScratch { slots: expected.clone(), stack: Vec::new() };

                if regex.search_slots(&Input::new(&text).anchored(Anchored::Yes), &mut expected).is_some()
                    && program.run(text.as_bytes(), expected[1].unwrap().get(), &mut scratch).is_some()
                {
                    assert_eq!(scratch.slots[2..], expected[2..], "{source} in {text:?}");
                }
            }
        }
    }
}
