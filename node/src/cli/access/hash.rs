//! `grapevine hash`: hashes a password or generates a token for the users file.

use std::io::{self, BufRead, IsTerminal, Read, Write};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use grapevine_access::hash::{PasswordHash, new_token, of_token, token_text};
use grapevine_base::tls::text;

use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::out;

/// Maximum size of a password. A node does not accept much longer credentials.
const PASSWORD_BYTES_MAX: usize = 2800;
/// Maximum size of the line that holds a password.
const LINE_BYTES_MAX: u64 = 8192;

/// Arguments of `grapevine hash`.
#[derive(Debug, Args)]
pub(crate) struct HashArgs {
    /// Kind of secret.
    #[arg(value_enum)]
    pub kind: Kind,
}

/// The kind of secret to hash.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Kind {
    /// Read a password from the terminal or from standard input, and print its hash.
    Password,
    /// Generate a token. Prints the token for the client on the first line and its hash on the second.
    Token,
}

/// Runs the command.
pub(crate) fn run(args: &HashArgs) -> Result<Exit> {
    let mut out = out();
    match args.kind {
        Kind::Password => writeln!(out, "{}", PasswordHash::new(&read_password()?)?.to_text()),
        Kind::Token => {
            let token = new_token()?;
            writeln!(out, "{token}\n{}", token_text(&of_token(&token)))
        }
    }
    .context("write to standard output")?;
    Ok(Exit::Done)
}

/// Reads a password: twice and without echo from a terminal, or else as the first line of standard input.
pub(crate) fn read_password() -> Result<String> {
    let usage = |message: &str| ExitError { exit: Exit::Usage, message: message.to_owned() };
    let password = if io::stdin().is_terminal() {
        let prompt = |text: &str| crate::cli::prompt::secret(text).context("read the password");
        let password = prompt("Password: ")?;
        ensure!(
            password.is_empty() || prompt("Repeat the password: ")? == password,
            usage("the passwords differ")
        );
        password
    } else {
        first_line(io::stdin().lock()).context("read the password")?
    };
    let password = password.trim_end_matches(['\r', '\n']);
    ensure!(!password.is_empty(), usage("the password is empty"));
    ensure!(
        password.len() <= PASSWORD_BYTES_MAX,
        usage(&format!("the password is longer than {PASSWORD_BYTES_MAX} bytes"))
    );
    if let Some(warning) = text::password_warning(password, "on standard input") {
        eprintln!("warning: {warning}");
    }
    Ok(password.to_owned())
}

fn first_line(input: impl BufRead) -> io::Result<String> {
    let mut input = input.take(LINE_BYTES_MAX);
    let mut bytes: Vec<u8> = Vec::new();
    input.read_until(b'\n', &mut bytes)?;

    // In UTF-16, that byte can be a part of another character.
    if text::is_utf16(&bytes) {
        input.read_to_end(&mut bytes)?;
    }
    Ok(text::decode_password(&bytes)?.lines().next().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::first_line;

    #[test]
    fn a_password_keeps_its_mark_only_in_utf8() {
        let text = "\u{feff}a上b\r\nnext\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();

        assert_eq!(first_line(text.as_bytes()).unwrap(), "\u{feff}a上b");
        assert_eq!(first_line(&utf16[..]).unwrap(), "a上b");
    }
}
