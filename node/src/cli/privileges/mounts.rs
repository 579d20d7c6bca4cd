//! The system calls that change the mounts of this process.

use std::ffi::{CStr, CString, OsString, c_ulong};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// The options that a remount clears unless it repeats them.
const OPTIONS: [(&str, c_ulong); 5] = [
    ("ro", libc::MS_RDONLY),
    ("nosuid", libc::MS_NOSUID),
    ("nodev", libc::MS_NODEV),
    ("noexec", libc::MS_NOEXEC),
    ("nosymfollow", libc::MS_NOSYMFOLLOW),
];

/// A line of `/proc/self/mountinfo`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mount {
    id: u64,
    pub(crate) path: PathBuf,
    pub(crate) flags: c_ulong,
}

impl Mount {
    fn parse(line: &[u8]) -> Option<Mount> {
        let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        let options: Vec<&str> = str::from_utf8(fields.get(5)?).ok()?.split(',').collect();

        Some(Mount {
            id: str::from_utf8(fields[0]).ok()?.parse().ok()?,
            path: unescape(fields[4]),
            flags: OPTIONS.iter().filter(|(name, _)| options.contains(name)).map(|(_, flag)| flag).sum(),
        })
    }
}

/// Decodes the octal escapes with which the kernel writes white space and backslashes.
fn unescape(mut field: &[u8]) -> PathBuf {
    let mut bytes = Vec::new();
    while let [first, rest @ ..] = field {
        let digits = rest.get(..3).filter(|_| *first == b'\\');
        let escaped = digits.and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());

        bytes.push(escaped.unwrap_or(*first));
        field = if escaped.is_some() { &rest[3..] } else { rest };
    }

    OsString::from_vec(bytes).into()
}

pub(crate) fn list() -> io::Result<Vec<Mount>> {
    Ok(std::fs::read("/proc/self/mountinfo")?.split(|byte| *byte == b'\n').filter_map(Mount::parse).collect())
}

/// Gives this thread, and those that it starts later, a mount namespace of their own. It still receives the host's mounts.
pub(crate) fn unshare() -> io::Result<()> {
    // SAFETY: the call takes no pointers.
    check(unsafe { libc::unshare(libc::CLONE_NEWNS) })?;

    mount(Path::new("none"), Path::new("/"), libc::MS_REC | libc::MS_SLAVE, c"")
}

/// Makes `source`, with the mounts below it, appear at `target`.
pub(crate) fn bind(source: &Path, target: &Path) -> io::Result<()> {
    mount(source, target, libc::MS_BIND | libc::MS_REC, c"")
}

/// Replaces the options of one mount. Other mounts of its file system keep theirs.
pub(crate) fn remount(target: &Path, flags: c_ulong) -> io::Result<()> {
    mount(Path::new("none"), target, libc::MS_BIND | libc::MS_REMOUNT | flags, c"")
}

/// Covers a directory with an empty one.
pub(crate) fn cover(target: &Path) -> io::Result<()> {
    mount(Path::new("tmpfs"), target, 0, c"mode=755")
}

/// Removes every mount at a path.
pub(crate) fn unmount(target: &Path) {
    let Ok(target) = c_string(target) else { return };

    // SAFETY: the string outlives the call.
    while unsafe { libc::umount2(target.as_ptr(), libc::MNT_DETACH | libc::UMOUNT_NOFOLLOW) } == 0 {}
}

/// A path that leads to an open file, even if the file is a symbolic link or has since been renamed or covered.
pub(crate) fn path_of(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn mount(source: &Path, target: &Path, flags: c_ulong, options: &CStr) -> io::Result<()> {
    let source = c_string(source)?;
    let target = c_string(target)?;

    // SAFETY: the strings outlive the call. The type is ignored unless the call creates a file system.
    check(unsafe {
        libc::mount(source.as_ptr(), target.as_ptr(), c"tmpfs".as_ptr(), flags, options.as_ptr().cast())
    })
}

fn c_string(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

fn check(result: i32) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::Mount;

    #[test]
    fn a_mount_has_its_decoded_path_and_its_own_options() {
        let line = br"36 35 98:0 /a /mnt/my\040disk\134 ro,nodev,noatime master:1 - ext4 /dev/sda rw,noexec";
        let flags = libc::MS_RDONLY | libc::MS_NODEV;

        assert_eq!(Mount::parse(line), Some(Mount { id: 36, path: r"/mnt/my disk\".into(), flags }));
        assert_eq!(Mount::parse(b""), None);
    }
}
