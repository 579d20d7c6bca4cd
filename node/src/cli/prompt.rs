//! Asks for a secret on the terminal, and turns the echo on again if a signal ends the program meanwhile.

use std::fs::File;
use std::io::{self, Read};
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::sync::OnceLock;

const SIGNALS: [libc::c_int; 4] = [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM];

/// A paste has ended after a pause of this many tenths of a second. A higher value delays every command that asks for a token.
const PASTE_PAUSE_TENTHS: libc::cc_t = 3;
/// The most that is discarded. It ends the wait on a terminal that never pauses.
const PASTE_BYTES_MAX: u64 = 1 << 20;

/// The terminal, and its settings before the first prompt.
static TERMINAL: OnceLock<(File, libc::termios)> = OnceLock::new();

/// Reads a line without showing it. No other part of the program may handle signals yet.
pub(crate) fn secret(prompt: &str) -> io::Result<String> {
    with_terminal(|_| rpassword::prompt_password(prompt))
}

/// Like [`secret`], for one that is pasted. The rest of a paste with several lines is discarded, so that the shell neither
/// runs it nor saves it in its history.
pub(crate) fn pasted_secret(prompt: &str) -> io::Result<String> {
    with_terminal(|(terminal, settings)| {
        let secret: String = rpassword::prompt_password(prompt)?;

        // A read now returns whatever has arrived, or nothing after a pause.
        let mut waiting: libc::termios = *settings;
        waiting.c_lflag &= !(libc::ECHO | libc::ICANON);
        waiting.c_cc[libc::VMIN] = 0;
        waiting.c_cc[libc::VTIME] = PASTE_PAUSE_TENTHS;

        // SAFETY: the descriptor stays open.
        let apply = |when, settings| unsafe { libc::tcsetattr(terminal.as_raw_fd(), when, settings) } == 0;
        if apply(libc::TCSANOW, &raw const waiting) {
            // The secret is usable even if this fails.
            let _ = io::copy(&mut terminal.take(PASTE_BYTES_MAX), &mut io::sink());
            apply(libc::TCSAFLUSH, settings);
        }
        Ok(secret)
    })
}

/// Calls a function that may change the settings of the terminal.
fn with_terminal(read: impl FnOnce(&(File, libc::termios)) -> io::Result<String>) -> io::Result<String> {
    let terminal = File::open("/dev/tty")?;
    let mut settings = MaybeUninit::uninit();
    // SAFETY: the descriptor is open, and the call fills the structure if it succeeds.
    let settings = unsafe {
        if libc::tcgetattr(terminal.as_raw_fd(), settings.as_mut_ptr()) != 0 {
            return Err(io::Error::last_os_error());
        }
        settings.assume_init()
    };
    let terminal = TERMINAL.get_or_init(|| (terminal, settings));

    // SAFETY: the handler makes only calls that are safe in one.
    let previous = SIGNALS
        .map(|signal| unsafe { libc::signal(signal, restore_and_end as *const () as libc::sighandler_t) });
    let put_back = |is_wanted: fn(libc::sighandler_t) -> bool| {
        for (signal, action) in SIGNALS.into_iter().zip(previous).filter(|(_, action)| is_wanted(*action)) {
            // SAFETY: the signal has had this action before.
            unsafe { libc::signal(signal, action) };
        }
    };

    put_back(|action| action == libc::SIG_IGN);
    let secret = read(terminal);
    put_back(|_| true);
    secret
}

extern "C" fn restore_and_end(signal: libc::c_int) {
    // SAFETY: the descriptor stays open, and all three functions may be called in a signal handler. The rest of a partly
    // typed secret is discarded, so that the shell does not get it.
    unsafe {
        if let Some((terminal, settings)) = TERMINAL.get() {
            libc::tcsetattr(terminal.as_raw_fd(), libc::TCSAFLUSH, settings);
        }
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}
