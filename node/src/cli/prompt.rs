//! Asks for a secret on the terminal, and turns the echo on again if a signal ends the program meanwhile.

use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::sync::OnceLock;

const SIGNALS: [libc::c_int; 4] = [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM];

/// The terminal, and its settings before the first prompt.
static TERMINAL: OnceLock<(File, libc::termios)> = OnceLock::new();

/// Reads a line without showing it. No other part of the program may handle signals yet.
pub(crate) fn secret(prompt: &str) -> io::Result<String> {
    let terminal = File::open("/dev/tty")?;
    let mut settings = MaybeUninit::uninit();
    // SAFETY: the descriptor is open, and the call fills the structure if it succeeds.
    let settings = unsafe {
        if libc::tcgetattr(terminal.as_raw_fd(), settings.as_mut_ptr()) != 0 {
            return Err(io::Error::last_os_error());
        }
        settings.assume_init()
    };
    TERMINAL.get_or_init(|| (terminal, settings));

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
    let secret = rpassword::prompt_password(prompt);
    put_back(|_| true);
    secret
}

/// Like [`secret`], for one that is pasted. The rest of a paste with several lines is discarded, so that the shell neither
/// runs it nor saves it in its history.
pub(crate) fn pasted_secret(prompt: &str) -> io::Result<String> {
    let secret = secret(prompt);

    if let Some((terminal, _)) = TERMINAL.get() {
        // SAFETY: the descriptor stays open.
        unsafe { libc::tcflush(terminal.as_raw_fd(), libc::TCIFLUSH) };
    }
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
