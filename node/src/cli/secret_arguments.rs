//! Keeps tokens off the command line, which every user can read with `ps`.

use std::ffi::{CStr, OsString, c_char};
use std::io::{self, IsTerminal, Read};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;

use anyhow::{Context, Result};
use grapevine_base::tls::text;
use grapevine_ingest::push::secrets::forms;
use grapevine_server::sites::token::TOKEN_BYTES_MAX;

use crate::cli::exit::{Exit, ExitError};
use crate::cli::prompt;

/// The beginnings of arguments whose rest is a secret that may have no known form.
const SECRET_SETTINGS: [&[u8]; 2] = [b"cluster.key=", b"--set=cluster.key="];

unsafe extern "C" {
    /// The first argument of the process. Both glibc and musl define it.
    static program_invocation_name: *mut c_char;
}

/// Returns the token in the argument. Without one, or with `-`, it prompts on a terminal or reads standard input.
/// `source` is the command that prints such a token.
pub(crate) fn read_token(argument: Option<String>, source: &str) -> Result<String> {
    if let Some(token) = argument.filter(|token| token != "-") {
        return Ok(text::trim(&token).to_owned());
    }

    let input = match io::stdin().is_terminal() {
        true => prompt::pasted_secret("Token: "),
        false => read_standard_input(),
    };
    let token = text::trim(&input.context("failed to read the token")?).to_owned();

    if token.is_empty() {
        let message = format!(
            "no token was given; paste the one from `{source}` at the prompt, or pass it on standard input"
        );
        return Err(ExitError { exit: Exit::Usage, message }.into());
    }
    Ok(token)
}

fn read_standard_input() -> io::Result<String> {
    let mut bytes: Vec<u8> = Vec::new();
    // This is enough for the longest token in UTF-16, with its mark and its line break.
    io::stdin().take(2 * (TOKEN_BYTES_MAX as u64 + 4)).read_to_end(&mut bytes)?;

    text::decode(&bytes)
}

/// Overwrites the secrets in the memory from which the kernel reports the command line. `arguments` is a copy of it.
///
/// # Safety
/// No other thread may be running.
pub(crate) unsafe fn hide(arguments: &[OsString]) {
    // SAFETY: The C library sets the variable before `main`.
    let mut next = unsafe { program_invocation_name };

    for argument in arguments.iter().map(|argument| argument.as_bytes()) {
        // SAFETY: The kernel puts the arguments one after another, each with a NUL, and further strings after them.
        if next.is_null() || unsafe { CStr::from_ptr(next) }.to_bytes() != argument {
            return;
        }

        for secret in secrets_in(argument) {
            // SAFETY: The range is within this argument, which is writable and not borrowed.
            unsafe { next.add(secret.start).write_bytes(b'*', secret.len()) };
        }
        next = next.wrapping_add(argument.len() + 1);
    }
}

fn secrets_in(argument: &[u8]) -> Vec<Range<usize>> {
    let setting = SECRET_SETTINGS.iter().find(|setting| argument.starts_with(setting));
    let mut secrets = forms::find(argument);

    secrets.extend(setting.map(|setting| setting.len()..argument.len()));
    secrets
}
