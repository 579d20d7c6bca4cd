//! Turns the names of units and containers into those of services, which stay the same across restarts and deployments.
//!
//! Each result is a part of its input, so skip indexes can look for the name of a service in labels and lines.

/// The types of units whose names are those of a program or a job. The name of a service omits them.
const PROGRAM_TYPES: [&str; 5] = ["service", "timer", "socket", "path", "scope"];
/// The types that stay in the name, because `data.mount` is another thing than `data.service`.
const DISK_TYPES: [&str; 3] = ["mount", "automount", "swap"];
/// These units run nothing, so the lines about them belong to systemd itself.
const PASSIVE_TYPES: [&str; 3] = ["target", "slice", "device"];

/// systemd's limit.
const UNIT_BYTES_MAX: usize = 255;
/// systemd names a unit within this many words, as in `Timed out waiting for device dev-sdb.device`.
const WORDS_MAX: usize = 6;
/// A hexadecimal word of this length is an ID.
const ID_DIGITS_MIN: usize = 8;

/// The service of a unit. It is `None` if this is not the name of a unit that runs something, or only an ID.
pub(super) fn of_unit(unit: &str) -> Option<&str> {
    let (name, kind) = unit.rsplit_once('.')?;
    if !PROGRAM_TYPES.contains(&kind) && !DISK_TYPES.contains(&kind) {
        return None;
    }

    // A service may have a number of its own, as in `worker-2.service`. That of a scope or a mount is a login's or a process's.
    let is_numbered: bool = matches!(kind, "scope" | "mount");
    let is_variable = |part: &str| is_numbered && is_number(part) || is_id(part);
    let template: &str = name.split('@').next().unwrap_or(name);
    let is_transient: bool = template.strip_prefix("run-").is_some_and(is_transient_id)
        || template.strip_prefix("session-c").is_some_and(is_number);

    let parts = template.split('-').take(if is_transient { 1 } else { usize::MAX });
    let length: usize = parts.take_while(|part| !is_variable(part)).map(|part| part.len() + 1).sum();
    let stable: &str = &template[..length.checked_sub(1).filter(|length| *length > 0)?];

    Some(if stable == name && DISK_TYPES.contains(&kind) { unit } else { stable })
}

/// The service of the label `unit` of a journal, which has a unit or else a program.
pub(super) fn of_unit_or_program(label: &str) -> &str {
    of_unit(label).unwrap_or_else(|| of_program(label))
}

/// The service of a program. Postfix tags the lines of each of its daemons, as in `postfix/smtpd`, and `run-parts` adds
/// its directory in parentheses.
pub(super) fn of_program(program: &str) -> &str {
    let program: &str = program.split('(').next().filter(|name| !name.is_empty()).unwrap_or(program);

    program
        .split_once('/')
        .map(|(first, _)| first)
        .filter(|first| first.starts_with("postfix"))
        .unwrap_or(program)
}

/// The unit that a line of systemd is about.
pub(super) fn unit_in(message: &str) -> Option<&str> {
    message.split_ascii_whitespace().take(WORDS_MAX).find_map(|word| {
        // A problem in a unit's file starts with its path and line.
        let name: &str = word.trim_end_matches(|c: char| c.is_ascii_digit() || matches!(c, ':' | '.' | ','));
        let name: &str = name.rsplit('/').next().unwrap_or(name);

        is_unit(name).then_some(name)
    })
}

pub(super) fn is_unit(word: &str) -> bool {
    let is_type =
        |kind: &str| [&PROGRAM_TYPES[..], &DISK_TYPES, &PASSIVE_TYPES].iter().any(|all| all.contains(&kind));

    word.rsplit_once('.').is_some_and(|(name, kind)| !name.is_empty() && is_type(kind))
        && word.len() <= UNIT_BYTES_MAX
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":-_.\\@".contains(&byte))
}

/// The service of a container that Compose or Swarm has named.
pub(super) fn of_container(container: &str) -> Option<&str> {
    let name: &str = container.strip_prefix('/').unwrap_or(container);

    // Swarm appends a slot or a node, and the ID of the task.
    let is_task =
        |id: &str| id.len() == 25 && id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'z'));
    if let Some((rest, _)) = name.rsplit_once('.').filter(|(_, id)| is_task(id)) {
        return Some(rest.rsplit_once('.')?.0).filter(|service| !service.is_empty());
    }

    // Compose joins the project, the service and the number of the replica. While it replaces a container, an ID comes first.
    let name: &str =
        name.split_once('_').filter(|(id, _)| id.len() == 12 && is_id(id)).map_or(name, |(_, rest)| rest);
    let (service, last) = name.rsplit_once(['-', '_'])?;
    let service: &str = match service.strip_suffix("-run").or(service.strip_suffix("_run")) {
        Some(service) if is_id(last) => service,
        _ => (is_number(last) && last.len() <= 3 && !last.starts_with('0')).then_some(service)?,
    };

    service.contains(['-', '_']).then_some(service)
}

fn is_number(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_id(word: &str) -> bool {
    word.len() >= ID_DIGITS_MIN
        && word.bytes().all(|byte| byte.is_ascii_hexdigit())
        && word.bytes().any(|byte| byte.is_ascii_digit())
}

/// What `systemd-run` puts after `run-`: a letter, and a number or an ID.
fn is_transient_id(text: &str) -> bool {
    let id = text.strip_prefix(['u', 'r', 'p']).and_then(|rest| rest.split('-').next());

    id.is_some_and(|id| is_number(id) || is_id(id))
}
