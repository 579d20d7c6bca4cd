//! Glob patterns for paths: `*`, `?`, `[a-z]` and `{a,b}` within a name, and `**` for any number of directories.

use std::collections::{BTreeSet, VecDeque};

use globset::{GlobBuilder, GlobMatcher};

use super::disk::{Disk, EntryKind, FileId};
use super::name::to_os;

/// Maximum number of alternatives that brace expansion may produce from one pattern.
const ALTERNATIVES_MAX: usize = 1000;
/// Maximum directory depth that `**` matches. Deeper matches are unlikely to be intended.
const DEPTH_MAX: usize = 64;

/// A compiled glob pattern.
#[derive(Clone, Debug)]
pub struct Pattern {
    /// The path components of each alternative after brace expansion.
    alternatives: Vec<Vec<Part>>,
}

#[derive(Clone, Debug)]
enum Part {
    Name(String),
    Glob(GlobMatcher),
    /// `**`
    AnyDirectories,
}

impl Pattern {
    /// Parses a pattern. A relative pattern is resolved against `directory`.
    ///
    /// # Errors
    /// The pattern is invalid.
    pub fn new(text: &str, directory: &str) -> Result<Pattern, String> {
        let text = if text.starts_with('/') { text.to_owned() } else { format!("{directory}/{text}") };
        let mut texts = Vec::new();
        expand_braces(&text, &mut texts)?;
        Ok(Pattern { alternatives: texts.iter().map(|text| parts(text)).collect::<Result<_, _>>()? })
    }

    /// Returns the existing paths that match, sorted and deduplicated.
    pub fn find(&self, disk: &dyn Disk) -> Vec<String> {
        let mut found = Vec::new();
        self.alternatives.iter().for_each(|parts| walk(disk, String::new(), parts, &mut found));
        found.sort_unstable();
        found.dedup();
        found
    }

    /// Returns all paths in the directories in which it can match.
    pub(super) fn neighbors(&self, disk: &dyn Disk) -> BTreeSet<String> {
        let any: Vec<Part> = parts("*").expect("the pattern is valid");
        let mut found = Vec::new();

        for (_, directory) in self.alternatives.iter().filter_map(|parts| parts.split_last()) {
            walk(disk, String::new(), &[directory, &any].concat(), &mut found);
        }
        found.into_iter().collect()
    }

    /// Whether a path matches.
    pub fn matches(&self, path: &str) -> bool {
        let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
        self.alternatives.iter().any(|parts| fits(parts, &names))
    }

    /// If a path matches, the directory that the pattern names before its first wildcard.
    pub(super) fn directory_of(&self, path: &str) -> Option<String> {
        let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
        let matching = self.alternatives.iter().filter(|parts| fits(parts, &names));
        let depths =
            matching.map(|parts| parts.iter().take_while(|part| matches!(part, Part::Name(_))).count());
        let depth = depths.min()?.min(names.len().checked_sub(1)?);

        Some(names[..depth].iter().flat_map(|name| ["/", name]).collect())
    }

    /// The number of patterns without braces that it stands for.
    pub(crate) fn alternatives(&self) -> usize {
        self.alternatives.len()
    }
}

/// Expands `a{b,c}` to `ab` and `ac`. A backslash escapes the next character.
fn expand_braces(text: &str, out: &mut Vec<String>) -> Result<(), String> {
    if out.len() >= ALTERNATIVES_MAX {
        return Err(format!("`{text}` has more than {ALTERNATIVES_MAX} alternatives"));
    }
    let Some(open) = unescaped(text, '{') else {
        out.push(text.to_owned());
        return Ok(());
    };
    let (mut depth, mut starts, mut escaped) = (0, vec![open + 1], false);
    for (at, c) in text.char_indices().skip_while(|(at, _)| *at < open) {
        match c {
            _ if escaped => {
                escaped = false;
                continue;
            }
            '\\' => escaped = true,
            '{' => depth += 1,
            ',' if depth == 1 => starts.push(at + 1),
            '}' if depth > 1 => depth -= 1,
            '}' => {
                starts.push(at + 1);
                for pair in starts.windows(2) {
                    let alternative = &text[pair[0]..pair[1] - 1];
                    expand_braces(&format!("{}{alternative}{}", &text[..open], &text[at + 1..]), out)?;
                }
                return Ok(());
            }
            _ => {}
        }
    }
    Err(format!("`{text}` has an unclosed brace"))
}

fn unescaped(text: &str, wanted: char) -> Option<usize> {
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            c if c == wanted => return Some(at),
            _ => {}
        }
    }
    None
}

fn parts(text: &str) -> Result<Vec<Part>, String> {
    let part = |name: &str| match name {
        "**" => Ok(Part::AnyDirectories),
        name if !name.contains(['*', '?', '[', '\\']) => Ok(Part::Name(name.to_owned())),
        name => {
            let glob = GlobBuilder::new(name).literal_separator(true).build();
            glob.map(|glob| Part::Glob(glob.compile_matcher())).map_err(|error| format!("`{text}`: {error}"))
        }
    };
    text.split('/').filter(|name| !name.is_empty()).map(part).collect()
}

fn fits(parts: &[Part], names: &[&str]) -> bool {
    match (parts.split_first(), names.split_first()) {
        (None, None) => true,
        (Some((Part::AnyDirectories, rest)), _) => (0..=names.len()).any(|skip| fits(rest, &names[skip..])),
        (Some((Part::Name(wanted), rest)), Some((name, others))) => wanted == name && fits(rest, others),
        (Some((Part::Glob(glob), rest)), Some((name, others))) => {
            glob.is_match(to_os(name)) && fits(rest, others)
        }
        _ => false,
    }
}

fn walk(disk: &dyn Disk, path: String, parts: &[Part], found: &mut Vec<String>) {
    let Some((part, rest)) = parts.split_first() else {
        // The caller checks whether this is a regular file.
        found.push(path);
        return;
    };
    let directory = if path.is_empty() { "/" } else { &path };
    match part {
        Part::Name(name) => {
            let path = format!("{path}/{name}");
            if !rest.is_empty() || disk.stat(&path).is_ok() {
                walk(disk, path, rest, found);
            }
        }
        Part::Glob(glob) => {
            for name in disk.list(directory).unwrap_or_default() {
                if glob.is_match(to_os(&name)) {
                    walk(disk, format!("{path}/{name}"), rest, found);
                }
            }
        }
        // A trailing `**` matches everything below the directory.
        Part::AnyDirectories if rest.is_empty() => found.extend(Tree::below(disk, path).entries),
        Part::AnyDirectories => {
            Tree::below(disk, path).directories.into_iter().for_each(|below| walk(disk, below, rest, found));
        }
    }
}

/// The paths that `**` leads to. Each directory has only one, without a link if possible, so that a new link changes no label.
#[derive(Default)]
struct Tree {
    directories: Vec<String>,
    /// The contents of those directories.
    entries: Vec<String>,
    /// The links that are not followed yet, with their depths.
    links: VecDeque<(String, usize)>,
    /// The directories that were seen, or `None` until the first link is followed. Most trees have no link.
    seen: Option<BTreeSet<FileId>>,
}

impl Tree {
    fn below(disk: &dyn Disk, top: String) -> Tree {
        let mut tree = Tree::default();
        tree.visit(disk, top.clone(), 0);

        if !tree.links.is_empty() {
            // A link to a directory above the top would lead to much more than logs.
            let ancestors = (1..=top.matches('/').count()).map(|levels| top.clone() + &"/..".repeat(levels));
            let paths = tree
                .directories
                .iter()
                .map(|path| format!("{path}/"))
                .chain(ancestors)
                .chain(["/".to_owned()]);
            tree.seen = Some(paths.filter_map(|path| Some(disk.stat(&path).ok()?.id)).collect());
        }

        while let Some((link, depth)) = tree.links.pop_front() {
            tree.visit(disk, link, depth);
        }
        tree
    }

    fn visit(&mut self, disk: &dyn Disk, path: String, depth: usize) {
        if let Some(seen) = &mut self.seen
            && !disk.stat(&path).is_ok_and(|directory| seen.insert(directory.id))
        {
            return;
        }

        for name in disk.list(if path.is_empty() { "/" } else { &path }).unwrap_or_default() {
            let below = format!("{path}/{name}");
            match disk.entry_kind(&below) {
                _ if depth >= DEPTH_MAX => {}
                EntryKind::Directory => self.visit(disk, below.clone(), depth + 1),
                EntryKind::FollowedLink => self.links.push_back((below.clone(), depth + 1)),
                EntryKind::UnfollowedLink | EntryKind::Other => {}
            }
            self.entries.push(below);
        }
        self.directories.push(path);
    }
}

#[cfg(test)]
mod tests {
    use super::Pattern;
    use crate::files::disk::SystemDisk;

    #[test]
    fn patterns_match_names_between_slashes() {
        for (pattern, path, expected) in [
            ("/var/log/*.log", "/var/log/a.log", true),
            ("/var/log/*.log", "/var/log/x/a.log", false),
            ("/var/log/*log", "/var/log/.log", true),
            ("/var/**/*.log", "/var/a.log", true),
            ("/var/**/*.log", "/var/x/y/a.log", true),
            ("/var/log/{a,b{c,d}}.log", "/var/log/bd.log", true),
            ("/var/log/{a,b{c,d}}.log", "/var/log/b.log", false),
            ("/var/{x/a,y}.log", "/var/x/a.log", true),
            ("/var/log/[a-c]?.log", "/var/log/b1.log", true),
            ("log/*", "/home/log/x", true),
        ] {
            assert_eq!(Pattern::new(pattern, "/home").unwrap().matches(path), expected, "{pattern} {path}");
        }
        assert!(Pattern::new("/a{b", "/").is_err() && Pattern::new("/a[", "/").is_err());
        assert!(Pattern::new(&"{a,b}".repeat(20), "/").is_err());
    }

    #[test]
    fn files_are_found_by_pattern_each_once() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().to_str().unwrap();
        std::fs::create_dir_all(dir.path().join("x/y")).unwrap();
        for name in ["a.log", "b.txt", "x/a.log", "x/y/c.log"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let find = |pattern: &str| {
            let found = Pattern::new(pattern, root).unwrap().find(&SystemDisk);
            found.iter().map(|path| path.strip_prefix(root).unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(find("*.log"), ["/a.log"]);
        assert_eq!(find("**/*.log"), ["/a.log", "/x/a.log", "/x/y/c.log"]);
        assert_eq!(find("{a,a}.log"), ["/a.log"]);
        assert_eq!(find("x/a.log"), ["/x/a.log"]);
        assert!(find("none/a.log").is_empty());
    }

    #[test]
    fn links_to_directories_are_followed_once_and_never_upward() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["log/real/a.log", "disk/nginx/b.log", "disk/nginx/old/c.log", "other/d.log"] {
            std::fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        for (link, target) in [
            ("log/alias", "real"),
            ("log/nginx", "../disk/nginx"),
            ("log/second", "../disk/nginx"),
            ("log/web-old", "../disk/nginx/old"),
            ("disk/nginx/back", "../../log"),
            ("log/up", ".."),
            ("log/root", "/"),
            ("log/loop", "loop"),
            ("log/unmounted", "../missing"),
        ] {
            std::os::unix::fs::symlink(target, dir.path().join(link)).unwrap();
        }
        let root = format!("{}/log", dir.path().display());

        let found = Pattern::new("**/*.log", &root).unwrap().find(&SystemDisk);

        assert_eq!(
            found,
            ["nginx/b.log", "nginx/old/c.log", "real/a.log"].map(|name| format!("{root}/{name}"))
        );
    }

    #[test]
    fn a_union_matches_what_its_patterns_do() {
        let patterns = ["/a,b", "/c}", "/{d,e{f,g}}", r"/h\{", "/[i,j]"];
        let union =
            Pattern::new(&grapevine_pipeline::glob::any_of(patterns.into_iter().map(str::to_owned)), "/")
                .unwrap();

        for path in ["/a,b", "/a", "/b", "/c}", "/c", "/d", "/eg", "/e", "/h{", "/j", "/k"] {
            let expected = patterns.iter().any(|text| Pattern::new(text, "/").unwrap().matches(path));
            assert_eq!(union.matches(path), expected, "{path}");
        }
    }
}
