//! Keeps a network file system that stops responding from blocking the agent.
//!
//! A system call on such a share can block forever, and cannot be interrupted. Each share therefore has a thread that makes
//! all calls to it. If a call takes too long, it fails with `TimedOut`, and so does every call until the thread is free again.
//! Calls to local file systems are made directly, which is several times faster.

use std::cell::Cell;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use tokio::time::Instant;

use super::walk::LINKS_MAX;

/// The beginnings of the names of file system types that depend on a server or a daemon.
const REMOTE_TYPES: [&str; 15] = [
    "9p", "afs", "autofs", "beegfs", "ceph", "cifs", "fuse", "gfs", "gpfs", "lustre", "nfs", "ocfs", "smb",
    "vboxsf", "virtiofs",
];
/// How long a call may take. The job's other files wait for so long, once.
const PATIENCE: Duration = Duration::from_secs(5);
/// A share that has answered late, but within this time, is slow and gets more time.
const SLOW_MAX: Duration = Duration::from_secs(20);
/// A share is not reported if nothing has needed it for so long.
const UNUSED_AFTER: Duration = Duration::from_secs(60);
/// How long a thread relies on the list of mounts. It is below the interval between two scans for files.
const MOUNTS_KEPT: Duration = Duration::from_millis(900);

static SHARES: Mutex<Vec<Arc<Share>>> = Mutex::new(Vec::new());

thread_local! {
    static LISTED: Cell<Option<Instant>> = const { Cell::new(None) };
}

type Call = Box<dyn FnOnce() + Send>;

/// A mounted network file system.
#[derive(Debug)]
pub(super) struct Share {
    /// The mount ID, which tells a new mount from a dead one at the same place.
    id: Vec<u8>,
    point: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The input of the thread, which starts with the first call.
    calls: Option<mpsc::Sender<Call>>,
    /// While a call is overdue: when the share was last needed.
    needed: Option<Instant>,
    /// The duration of the last call that was late but did not hang.
    slowest: Duration,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Share {
    /// The share that a path leads to. This does not access any share.
    pub(super) fn of(path: &Path) -> Option<Arc<Share>> {
        if LISTED.get().is_none_or(|listed| listed.elapsed() > MOUNTS_KEPT) {
            update(&mut lock(&SHARES), &std::fs::read("/proc/self/mountinfo").unwrap_or_default());
            LISTED.set(Some(Instant::now()));
        }

        let shares = lock(&SHARES).clone();
        if shares.is_empty() {
            return None;
        }
        resolve(&shares, &std::path::absolute(path).ok()?, LINKS_MAX)
    }

    /// Makes a call on the share's thread, and waits for it for a limited time.
    pub(super) fn call<R: Send + 'static>(
        self: &Arc<Self>,
        call: impl FnOnce() -> io::Result<R> + Send + 'static,
    ) -> io::Result<R> {
        let start = Instant::now();
        let patience = {
            let mut state = lock(&self.state);
            if let Some(needed) = &mut state.needed {
                *needed = start;
                return Err(self.timed_out());
            }
            PATIENCE.max(2 * state.slowest)
        };

        let (sender, result) = mpsc::sync_channel(1);
        self.submit(move || drop(sender.send(call())))?;
        if let Ok(result) = result.recv_timeout(patience) {
            return result;
        }

        if lock(&self.state).needed.replace(Instant::now()).is_none() {
            tracing::error!(
                "{}; reading the other files, and its files when it responds again",
                self.timed_out()
            );
            let share = self.clone();
            self.submit(move || share.recover(start.elapsed()))?;
        }
        Err(self.timed_out())
    }

    /// Makes a call after all earlier ones, without waiting for it.
    pub(super) fn submit(&self, call: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let mut state = lock(&self.state);
        let calls = match &mut state.calls {
            Some(calls) => calls,
            unset => {
                // The queue has at most one call for each waiting thread, and one for each file that is closed.
                let (sender, calls) = mpsc::channel::<Call>();
                std::thread::Builder::new()
                    .name("share".into())
                    .spawn(|| calls.into_iter().for_each(|call| call()))?;
                unset.insert(sender)
            }
        };

        calls.send(Box::new(call)).map_err(|_| io::Error::other("the thread of the file system has ended"))
    }

    fn recover(&self, delay: Duration) {
        let mut state = lock(&self.state);
        state.needed = None;
        state.slowest = if delay <= SLOW_MAX { delay } else { Duration::ZERO };

        tracing::info!("the file system at `{}` responds again", self.point.display());
    }

    fn timed_out(&self) -> io::Error {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the file system at `{}` does not respond", self.point.display()),
        )
    }
}

/// An error for each share that is needed and does not respond.
pub(crate) fn unresponsive() -> Vec<io::Error> {
    let is_hung =
        |share: &&Arc<Share>| lock(&share.state).needed.is_some_and(|needed| needed.elapsed() < UNUSED_AFTER);

    lock(&SHARES).iter().filter(is_hung).map(|share| share.timed_out()).collect()
}

/// Makes `shares` the network file systems of a `mountinfo` file, and keeps the state of known ones.
fn update(shares: &mut Vec<Arc<Share>>, mountinfo: &[u8]) {
    let known = std::mem::take(shares);
    for line in mountinfo.split(|byte| *byte == b'\n') {
        let mut fields = line.split(|byte| *byte == b' ');
        let (Some(id), Some(point)) = (fields.next(), fields.nth(3)) else { continue };
        let kind = fields.skip_while(|field| *field != b"-").nth(1).unwrap_or_default();
        if !REMOTE_TYPES.iter().any(|remote| kind.starts_with(remote.as_bytes())) {
            continue;
        }

        // Nothing works without the root, and the other two have no logs.
        let point = unescape(point);
        if point == Path::new("/") || point.starts_with("/proc") || point.starts_with("/sys") {
            continue;
        }
        let same = known.iter().find(|share| share.id == id && share.point == point).cloned();
        shares.push(
            same.unwrap_or_else(|| Arc::new(Share { id: id.to_vec(), point, state: Mutex::default() })),
        );
    }
}

/// Decodes the octal escapes of white space and backslashes.
fn unescape(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        path.push(digits.iter().fold(0, |byte, digit| byte << 3 | digit & 7));
        path.extend_from_slice(rest);
    }

    OsString::from_vec(path).into()
}

/// Follows an absolute path through at most `links` symbolic links, until it enters a share.
fn resolve(shares: &[Arc<Share>], path: &Path, links: usize) -> Option<Arc<Share>> {
    let mut reached = PathBuf::new();
    let mut rest = path.components();
    while let Some(part) = rest.next() {
        if part == Component::ParentDir {
            reached.pop();
            continue;
        }

        reached.push(part);
        if shares.iter().any(|share| share.point == reached) {
            reached.extend(rest);
            let around = shares.iter().filter(|share| reached.starts_with(&share.point));
            return around.max_by_key(|share| share.point.as_os_str().len()).cloned();
        }
        if let Ok(target) = std::fs::read_link(&reached) {
            reached.pop();
            return resolve(shares, &reached.join(target).join(rest), links.checked_sub(1)?);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::os::unix::fs::symlink;
    use std::path::Path;
    use std::sync::mpsc;

    use super::{LINKS_MAX, resolve, update};

    #[test]
    fn a_path_belongs_to_the_innermost_share_that_its_links_lead_to() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let mut shares = Vec::new();
        let mounts =
            [(1, "nas", "autofs"), (2, "nas", "nfs4"), (3, "nas/in", "fuse.sshfs"), (4, "disk", "ext4")];
        let lines = mounts
            .map(|(id, at, kind)| format!("{id} 1 0:9 / {}/{at} rw shared:1 - {kind} x rw", root.display()));
        update(&mut shares, lines.join("\n").as_bytes());
        symlink("disk/../nas/in", root.join("link")).unwrap();
        symlink("loop", root.join("loop")).unwrap();

        let id = |path: &str| resolve(&shares, &root.join(path), LINKS_MAX).map(|share| share.id[0] - b'0');

        assert_eq!(["nas", "nas/a.log", "link/a.log"].map(id), [Some(2), Some(2), Some(3)]);
        assert_eq!(["nasty", "disk/a.log", "loop/a.log"].map(id), [None; 3]);
    }

    #[test]
    fn calls_fail_while_an_earlier_one_hangs_and_work_when_it_has_returned() {
        let mut shares = Vec::new();
        update(&mut shares, b"1 1 0:9 / /nas rw - nfs x rw");
        let share = &shares[0];
        let (release, released) = mpsc::channel::<()>();
        let (finish, finished) = mpsc::channel();

        assert_eq!(share.call(move || Ok(released.recv())).unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(
            share.call(|| Ok(1)).unwrap_err().to_string(),
            "the file system at `/nas` does not respond"
        );

        drop(release);
        share.submit(move || finish.send(()).unwrap()).unwrap();
        finished.recv().unwrap();
        assert_eq!(share.call(|| Ok(1)).unwrap(), 1);
    }

    proptest::proptest! {
        #[test]
        fn a_mount_point_can_have_any_name(name in "[a0-7é \\t\\n\\\\-]{1,20}", noise: Vec<u8>) {
            let escape = |c: char| if " \t\n\\".contains(c) { format!("\\{:03o}", c as u8) } else { c.to_string() };
            let line = format!("7 1 0:9 / /mnt/{} rw - cifs x rw\n", name.chars().map(escape).collect::<String>());
            let mut shares = Vec::new();

            update(&mut shares, &[line.into_bytes(), noise].concat());

            assert_eq!(shares[0].point, Path::new("/mnt").join(name));
        }
    }
}
