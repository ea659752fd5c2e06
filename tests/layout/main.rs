//! Checks the rules of the source that Cargo cannot enforce: the imports between the modules of one crate, and the size of files.

mod files;
mod link_order;
mod tiers;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// Libraries that only some modules of a crate may use.
const OWNED: [(&str, &[&str]); 15] = [
    ("blake3", &["save_format"]),
    ("flate2", &["archive"]),
    ("zstd", &["archive", "save_format"]),
    ("hickory_resolver", &["dns"]),
    ("age", &["security"]),
    ("instant_acme", &["acme"]),
    ("jsonwebtoken", &["oidc"]),
    ("rusty_s3", &["backup_store"]),
    ("openraft", &["consensus"]),
    ("sled", &["consensus"]),
    ("prost", &["otlp"]),
    ("redis", &["cache"]),
    ("async_nats", &["hub"]),
    ("axum", &["api", "gateway", "http"]),
    ("clap", &["cli", "dev", "process", "main"]),
];

const LARGEST_FOLDER: usize = 19;
const LONGEST_FILE: usize = 450;
/// Tables of cases are long, and read one by one.
const LONGEST_TEST_FILE: usize = 550;

/// A file of `src`.
struct Source {
    path: PathBuf,
    /// The folder of its crate, in `src`.
    crate_dir: PathBuf,
    /// Its layer: see [`layer`].
    module: String,
    text: String,
    /// Without comments and strings.
    code: String,
}

impl Source {
    fn is_test(&self) -> bool {
        let name = self.path.to_string_lossy();
        name.contains("/tests/") || name.ends_with("tests.rs") || name.ends_with("/fixture.rs")
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn sources() -> Vec<Source> {
    let (mut found, mut dirs) = (Vec::new(), vec![root().join("src")]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|end| end == "rs") {
                found.push(source(path));
            }
        }
    }
    assert!(found.len() > 100, "the sources were not found");
    found
}

fn source(path: PathBuf) -> Source {
    let text = fs::read_to_string(&path).unwrap();
    let crate_dir = path.ancestors().find(|dir| dir.join("lib.rs").exists()).unwrap();
    let inside = path.strip_prefix(crate_dir).unwrap();
    let first = inside.components().next().unwrap().as_os_str();
    let module = layer(crate_dir, first.to_string_lossy().trim_end_matches(".rs"));
    Source {
        code: code_of(&text),
        path: path.strip_prefix(root()).unwrap().to_owned(),
        crate_dir: crate_dir.strip_prefix(root()).unwrap().to_owned(),
        module,
        text,
    }
}

/// Returns the layer of a name right below a crate's root: the name itself if the table in `lib.rs` lists it, and otherwise
/// the crate's name.
fn layer(crate_dir: &Path, name: &str) -> String {
    let lib = fs::read_to_string(root().join(crate_dir).join("lib.rs")).unwrap();
    if name == "main" || lib.contains(&format!("//! | `{name}` |")) {
        return name.to_owned();
    }
    crate_dir.file_name().unwrap().to_string_lossy().into_owned()
}

/// Returns the names under which a crate's root imports the modules of other crates.
fn foreign_names(lib: &Source) -> BTreeSet<&str> {
    let statements = lib
        .code
        .split(';')
        .filter(|statement| statement.contains("use quorate_"));
    let words = statements.flat_map(|statement| statement.split(|c: char| !c.is_alphanumeric() && c != '_'));
    words.collect()
}

/// The text without line comments, strings and characters that could look like code.
fn code_of(text: &str) -> String {
    let mut code = String::new();
    for line in text.lines() {
        let mut quoted = false;
        let mut chars = line.chars().peekable();
        while let Some(c) = chars.next() {
            match c {
                '\\' if quoted => drop(chars.next()),
                '"' => quoted = !quoted,
                '/' if !quoted && chars.peek() == Some(&'/') => break,
                _ if quoted => {}
                c => code.push(c),
            }
        }
        code.push('\n');
    }
    code
}

/// What stands behind each `crate::`: a path, or several in braces.
fn crate_paths(code: &str) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for (at, _) in code.match_indices("crate::") {
        let rest = &code[at + "crate::".len()..];
        if let Some(group) = rest.strip_prefix('{') {
            paths.extend(members(group));
        } else {
            paths.extend(path(rest));
        }
    }
    paths
}

/// The paths in a group up to its closing brace, without what is in braces within them.
fn members(group: &str) -> Vec<String> {
    let (mut depth, mut member, mut found) = (1, String::new(), Vec::new());
    for c in group.chars() {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ => {}
        }
        if depth == 0 || (depth == 1 && c == ',') {
            found.extend(path(&member));
            member.clear();
        } else if depth == 1 || c == '{' {
            member.push(c);
        }
        if depth == 0 {
            break;
        }
    }
    found
}

fn path(text: &str) -> Option<String> {
    let part = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let text = text.trim_start();
    let (path, rest) = text.split_at(text.find(|c| !part(c)).unwrap_or(text.len()));
    // An exported macro is at the crate's root, whichever module defines it.
    (!path.is_empty() && !rest.starts_with('!')).then(|| path.trim_end_matches(':').to_owned())
}

/// The modules of one crate, each with the others that it may import.
type Map = BTreeMap<String, BTreeSet<String>>;

/// Reads the table of modules in the documentation of each `lib.rs`. A crate with one layer has none.
fn maps(sources: &[Source]) -> BTreeMap<&Path, Map> {
    let map = |text: &str| -> Map {
        let rows = text.lines().filter_map(|line| line.strip_prefix("//! | `"));
        rows.map(|row| {
            let (module, rest) = row.split_once("` |").unwrap();
            let imports = rest.rsplit('|').nth(1).unwrap();
            let names = imports.split('`').skip(1).step_by(2).map(str::to_owned).collect();
            (module.to_owned(), names)
        })
        .collect()
    };
    let roots = sources.iter().filter(|source| source.path.ends_with("lib.rs"));
    roots
        .map(|lib| (lib.crate_dir.as_path(), map(&lib.text)))
        .collect()
}

fn complain(wrong: Vec<String>) {
    assert!(wrong.is_empty(), "\n{}\n", wrong.join("\n"));
}

/// The tables must be exact: an unused permission would let in an import that nobody has considered.
#[test]
fn modules_import_what_their_crate_lists() {
    let sources = sources();
    let mut wrong = Vec::new();
    for (crate_dir, listed) in maps(&sources) {
        // The root has code of its own only in a crate that has a layer of its name.
        let has_own_layer = listed.keys().any(|layer| crate_dir.ends_with(layer));
        let is_module = |source: &&Source| {
            source.crate_dir == crate_dir
                && !source.path.ends_with("main.rs")
                && (has_own_layer || !source.path.ends_with("lib.rs"))
        };
        let lib = crate_dir.join("lib.rs");
        let foreign = foreign_names(sources.iter().find(|source| source.path == lib).unwrap());
        let mut found = Map::new();
        for source in sources.iter().filter(is_module) {
            let paths = crate_paths(&source.code);
            let imports = paths
                .iter()
                .map(|path| path.split("::").next().unwrap())
                .filter(|name| !foreign.contains(name))
                .map(|name| layer(crate_dir, name));
            found.entry(source.module.clone()).or_default().extend(imports);
        }
        let modules: BTreeSet<_> = found.keys().cloned().collect();
        for (module, imports) in &mut found {
            imports.retain(|import| import != module && modules.contains(import));
        }
        if found.len() > 1 && found != listed {
            wrong.push(format!(
                "{}\n  lists: {listed:?}\n  found: {found:?}",
                lib.display()
            ));
        }
    }
    complain(wrong);
}

#[test]
fn the_root_maps_every_crate() {
    let sources = sources();
    let text = fs::read_to_string(root().join("src/quorate/lib.rs")).unwrap();
    let (_glossary, map) = text.split_once("# Crates").unwrap();
    let crates: Vec<_> = maps(&sources)
        .into_keys()
        .filter(|dir| *dir != Path::new("src/quorate"))
        .collect();
    assert!(crates.len() > 10, "the crates were not found");
    for dir in crates {
        let name = dir.file_name().unwrap().to_string_lossy();
        let manifest: toml::Table = fs::read_to_string(root().join(dir).join("Cargo.toml"))
            .unwrap()
            .parse()
            .unwrap();
        let dependencies = manifest["dependencies"].as_table().unwrap().keys();
        let used: BTreeSet<_> = dependencies
            .filter_map(|name| name.strip_prefix("quorate-"))
            .collect();
        let row = map
            .lines()
            .find(|line| line.starts_with(&format!("//! | {name} |")));
        let cell = row
            .unwrap_or_else(|| panic!("src/quorate/lib.rs has no row for {name}"))
            .rsplit('|')
            .nth(1)
            .unwrap();
        let listed: BTreeSet<_> = cell.split([',', ' ']).filter(|word| !word.is_empty()).collect();
        assert_eq!(listed, used, "the dependencies of {name} in src/quorate/lib.rs");
        // The workspace's lints forbid unsafe code.
        assert_eq!(manifest["lints"]["workspace"].as_bool(), Some(true), "{name}");
    }
}

#[test]
fn no_module_reaches_another_by_super() {
    let mut wrong = Vec::new();
    // Tests may be declared deeper than their file lies.
    for Source {
        path,
        crate_dir,
        module,
        code,
        ..
    } in sources().into_iter().filter(|source| !source.is_test())
    {
        let parts = path.components().count() - crate_dir.components().count();
        let depth = if path.ends_with("mod.rs") {
            parts - 1
        } else {
            parts
        };
        // Inside the layer that has the crate's name, `super` may reach the root.
        let depth = depth + usize::from(crate_dir.ends_with(&module));
        for line in code.lines().filter(|line| line.contains("use super::")) {
            // What is indented is in a module inside the file.
            let inside = usize::from(line.starts_with(' '));
            if line.matches("super::").count() >= depth + inside && depth > 0 {
                wrong.push(format!("{}: {}", path.display(), line.trim()));
            }
        }
    }
    complain(wrong);
}

#[test]
fn libraries_have_one_user_each() {
    let mut wrong = Vec::new();
    for Source {
        path, module, code, ..
    } in sources()
    {
        for (library, users) in OWNED {
            let uses = code.match_indices(library).any(|(at, _)| {
                let name = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
                let begins = !code[..at].ends_with(name);
                let rest = &code[at + library.len()..];
                let ends = !rest.starts_with(char::is_alphanumeric);
                begins && (rest.starts_with("::") || ends && code[..at].ends_with("use "))
            });
            if uses && !users.contains(&module.as_str()) {
                wrong.push(format!("{}: `{library}` is for {users:?} only", path.display()));
            }
        }
    }
    complain(wrong);
}

/// Static glibc can crash in the NSS modules that these functions load.
#[test]
fn nothing_is_looked_up_through_nss() {
    let banned = [
        "lookup_host",
        "socket_addrs",
        "User::from_",
        "Group::from_",
        "getgrouplist",
        "initgroups",
        "home_dir(",
    ];
    let mut wrong = Vec::new();
    for Source { path, code, .. } in sources().iter().filter(|one| !one.path.ends_with("dns/macos.rs")) {
        for call in banned.iter().filter(|call| code.contains(**call)) {
            wrong.push(format!(
                "{}: `{call}` uses NSS; use `dns` or `runner::isolation::account`",
                path.display()
            ));
        }
    }
    complain(wrong);
}

/// Each place had a filter of its own, and let through what turns a line around.
#[test]
fn what_others_say_is_cleaned_in_one_place() {
    let mut wrong = Vec::new();
    // `wire` knows nothing of ours. What it says goes through `model::text` like any other's words.
    let others =
        |source: &Source| source.module != "wire" && !source.path.ends_with("model/primitives/text.rs");
    for Source { path, code, .. } in sources().into_iter().filter(others) {
        if code.contains("is_control") {
            wrong.push(format!("{}: use `model::text`", path.display()));
        }
    }
    complain(wrong);
}

#[test]
fn files_are_short_documented_and_say_what_they_are() {
    let mut wrong = Vec::new();
    for source in sources() {
        let (path, lines) = (source.path.display(), source.text.lines().count());
        let longest = if source.is_test() {
            LONGEST_TEST_FILE
        } else {
            LONGEST_FILE
        };
        if lines > longest {
            wrong.push(format!("{path}: {lines} lines, at most {longest}"));
        }
        if !source.is_test() && !source.text.starts_with("//!") {
            wrong.push(format!("{path}: does not begin by saying what it is for"));
        }
        for part in source.path.components() {
            let name = part.as_os_str().to_string_lossy();
            if ["util", "utils", "common", "helper", "helpers", "misc"]
                .contains(&name.trim_end_matches(".rs"))
            {
                wrong.push(format!("{path}: name it after what it does"));
            }
        }
    }
    complain(wrong);
}

#[test]
fn files_of_the_dashboard_are_short() {
    let (mut wrong, mut count) = (Vec::new(), 0);
    let mut pending = vec![
        (root().join("src/dashboard"), LONGEST_FILE),
        (root().join("tests/python"), LONGEST_TEST_FILE),
    ];
    while let Some((path, longest)) = pending.pop() {
        if path.is_dir() {
            let entries = fs::read_dir(path).unwrap();
            pending.extend(entries.map(|entry| (entry.unwrap().path(), longest)));
        } else if path
            .extension()
            .is_some_and(|end| end == "js" || end == "css" || end == "py")
        {
            let lines = fs::read_to_string(&path).unwrap().lines().count();
            count += 1;
            if lines > longest {
                wrong.push(format!("{}: {lines} lines, at most {longest}", path.display()));
            }
        }
    }
    assert!(count > 20, "the dashboard's files were not found");
    complain(wrong);
}

/// The roots of crates are exempt: their entries are the subjects.
#[test]
fn folders_are_small_enough_to_scan() {
    let folders: BTreeSet<_> = sources()
        .into_iter()
        .map(|source| source.path.with_file_name(""))
        .collect();
    let wrong = folders.into_iter().filter_map(|folder| {
        let entries = fs::read_dir(root().join(&folder)).unwrap().count();
        let is_large = entries > LARGEST_FOLDER && folder.parent() != Some(Path::new("src"));
        is_large.then(|| format!("{}: {entries} entries; group them by subject", folder.display()))
    });
    complain(wrong.collect());
}

#[test]
fn pure_modules_keep_the_bans_of_clippy() {
    let ban = "#![deny(clippy::disallowed_types, clippy::disallowed_methods)]";
    let text = fs::read_to_string(root().join("src/state/lib.rs")).unwrap();
    assert!(
        text.lines().any(|line| line == ban),
        "src/state/lib.rs lacks {ban}"
    );
    assert!(root().join("src/state/clippy.toml").is_file());
    for Source { path, code, .. } in sources()
        .into_iter()
        .filter(|source| source.path.starts_with("src/state"))
    {
        assert!(!code.contains("allow(clippy::disallowed"), "{}", path.display());
    }
}

#[test]
fn no_folder_repeats_the_name_of_its_parent() {
    let doubled = sources().into_iter().filter(|source| {
        let name = source.crate_dir.file_name().unwrap();
        source.path.starts_with(source.crate_dir.join(name))
    });
    complain(doubled.map(|source| source.path.display().to_string()).collect());
}

/// The crates are internal, so a renamed item needs no alias, and a public one need not be hidden.
#[test]
fn no_item_is_deprecated_or_hidden() {
    let marked = sources().into_iter().filter(|source| {
        ["#[deprecated", "doc(hidden)"]
            .iter()
            .any(|mark| source.code.contains(mark))
    });
    complain(marked.map(|source| source.path.display().to_string()).collect());
}

#[test]
fn this_test_reads_imports() {
    let code = code_of(
        "use crate::{\n    a::{B, c::D},\n    e,\n};\n// crate::f\nfn g() { crate::h::i(\"crate::j\") }\nuse crate::k::{l, m};",
    );
    let paths: Vec<_> = crate_paths(&code).into_iter().collect();
    assert_eq!(paths, ["a", "e", "h::i", "k"]);
    assert_eq!(members("api::{types, x}, b}"), ["api", "b"]);
}
