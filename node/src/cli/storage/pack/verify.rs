//! `grapevine pack verify`: reads a whole pack and verifies its checksums and its content hash.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use grapevine_storage::pack::verify::{Verified, verify};

use super::files::for_each_file;
use crate::cli::exit::Exit;
use crate::cli::output::tell;

/// Arguments of `grapevine pack verify`.
#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
    /// Pack files, or directories to search for packs.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
}

pub(super) fn run(args: &VerifyArgs) -> Result<Exit> {
    for_each_file(&args.files, |path, file| Ok(judge(path, &file)))
}

fn judge(path: &Path, file: &File) -> Exit {
    let verified = verify(file);
    let problems = problems(path, &verified);
    let (path, chunks, lines) = (path.display(), verified.chunks, verified.entries);
    if problems.is_empty() {
        tell(format_args!(
            "{path}: intact: {chunks} chunks, {lines} lines, {} bytes of text",
            verified.text_bytes
        ));
        return Exit::Done;
    }
    tell(format_args!("{path}: damaged; {chunks} chunks with {lines} lines are intact"));
    problems.iter().for_each(|problem| tell(format_args!("  {problem}")));
    tell(format_args!("  `grapevine pack cat` prints the intact blocks"));
    Exit::Incomplete
}

/// One description for each problem.
fn problems(path: &Path, verified: &Verified) -> Vec<String> {
    let mut problems: Vec<String> = verified
        .faults
        .iter()
        .map(|fault| match fault.chunk {
            Some((stream, number)) => format!("chunk {number} of stream {stream}: {}", fault.error),
            None => fault.error.to_string(),
        })
        .collect();
    let named = path.file_stem().and_then(|name| name.to_str()).and_then(hash_in_name);
    if let (Some(named), Some(actual)) = (named, verified.content_hash)
        && named != actual
    {
        problems.push(format!("its content hash {actual:032x} does not match the hash in its name"));
    }
    problems
}

/// The content hash that ends a pack's name, in the chunk store and in the spool.
fn hash_in_name(stem: &str) -> Option<u128> {
    let hash = stem.get(stem.len().checked_sub(32)?..)?;
    u128::from_str_radix(hash, 16).ok()
}
