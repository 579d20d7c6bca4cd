//! Splits the agent from the process that keeps its privileges.

use std::io;

use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

/// `CAP_CHOWN`, `CAP_SYS_ADMIN` and `CAP_SETPCAP`. The last is needed to drop the others from the bounding set.
const SETUP_CAPABILITIES: [libc::c_ulong; 3] = [0, 21, 8];
/// `_LINUX_CAPABILITY_VERSION_3`, which has two words for each of the effective, permitted and inheritable sets.
const CAPABILITY_VERSION: u32 = 0x2008_0522;

/// Runs `work` in a child process that ends with this one, and drops it here. This process must have only one thread.
pub(super) fn run_in_child(work: impl FnOnce()) -> io::Result<()> {
    let parent = getpid();

    // SAFETY: there is no other thread that could hold a lock.
    match unsafe { libc::fork() } {
        -1 => return Err(io::Error::last_os_error()),
        0 => {}
        _ => return Ok(()),
    }

    // SAFETY: no handler is installed. A SIGHUP that is sent to all processes of the service must only reload the agent.
    unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
    if set_parent_process_death_signal(Some(Signal::KILL)).is_ok() && getppid() == Some(parent) {
        work();
    }
    std::process::exit(1)
}

/// Permanently gives up the capabilities that only the sandbox needs, for this thread and those that it starts later.
pub(super) fn drop_capabilities() -> io::Result<()> {
    let mut header: [u32; 2] = [CAPABILITY_VERSION, 0];
    let mut sets: [[u32; 3]; 2] = [[0; 3]; 2];

    // SAFETY: the arrays have the layout of the kernel's structures.
    if unsafe { libc::syscall(libc::SYS_capget, header.as_mut_ptr(), sets.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }

    for capability in SETUP_CAPABILITIES {
        // SAFETY: the call takes no pointers. If it is not permitted, `NoNewPrivileges=` has the same effect.
        unsafe { libc::prctl(libc::PR_CAPBSET_DROP, capability, 0, 0, 0) };
        sets[0].iter_mut().for_each(|set| *set &= !(1 << capability));
    }

    // SAFETY: as above.
    if unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}
