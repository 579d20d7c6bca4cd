//! Derives the name of a service from the path of its log file.

/// `nginx` for `/var/log/nginx/error.log`, and `backup` for `/var/log/backup-2026-09-22.log.1`.
pub fn service_of_path(path: &str) -> &str {
    let (directory, file) = path.rsplit_once('/').unwrap_or(("", path));
    let mut below_logs = directory.split('/').skip_while(|part| !matches!(*part, "log" | "logs"));
    let name = below_logs.nth(1).unwrap_or_else(|| file.split('.').next().unwrap_or(file));

    let number = name.as_bytes().windows(2).position(|pair| matches!(pair, [b'-' | b'_', b'0'..=b'9']));
    let name = &name[..number.unwrap_or(name.len())];
    if name.is_empty() { file } else { name }
}
