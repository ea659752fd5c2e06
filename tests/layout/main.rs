//! Holds the map in `src/lib.rs` against the code: who imports whom, who may use which library, and
//! how large files get.

mod tiers;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// Libraries with one user each.
const OWNED: [(&str, &[&str]); 16] = [
    ("flate2", &["archive"]),
    ("tar", &["archive", "engine"]),
    ("zstd", &["archive"]),
    ("hickory_resolver", &["model"]),
    ("age", &["security"]),
    ("instant_acme", &["acme"]),
    ("jsonwebtoken", &["oidc"]),
    ("rusty_s3", &["backup_store"]),
    ("openraft", &["consensus"]),
    ("sled", &["consensus"]),
    ("bollard", &["engine"]),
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
    /// The module right below the crate's root.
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
    let inside = path.strip_prefix(root().join("src")).unwrap();
    let first = inside.components().next().unwrap().as_os_str();
    let module = first.to_string_lossy().trim_end_matches(".rs").to_owned();
    Source {
        code: code_of(&text),
        path: path.strip_prefix(root()).unwrap().to_owned(),
        module,
        text,
    }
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
    let path = &text[..text.find(|c| !part(c)).unwrap_or(text.len())];
    (!path.is_empty()).then(|| path.trim_end_matches(':').to_owned())
}

/// The table in the documentation of `src/lib.rs`: each module and what it may import.
fn map() -> BTreeMap<String, BTreeSet<String>> {
    let text = fs::read_to_string(root().join("src/lib.rs")).unwrap();
    let rows = text.lines().filter_map(|line| line.strip_prefix("//! | `"));
    let map: BTreeMap<_, _> = rows
        .map(|row| {
            let (module, rest) = row.split_once("` |").unwrap();
            let imports = rest.rsplit('|').nth(1).unwrap();
            let names = imports.split('`').skip(1).step_by(2).map(str::to_owned).collect();
            (module.to_owned(), names)
        })
        .collect();
    assert!(map.len() > 15, "the map was not found");
    map
}

fn complain(wrong: Vec<String>) {
    assert!(wrong.is_empty(), "\n{}\n", wrong.join("\n"));
}

#[test]
fn modules_import_only_what_the_map_allows() {
    let map = map();
    let mut wrong = Vec::new();
    for Source {
        path, module, code, ..
    } in sources()
    {
        if matches!(module.as_str(), "lib" | "main") {
            continue;
        }
        let Some(allowed) = map.get(&module) else {
            wrong.push(format!("{}: `{module}` is not on the map", path.display()));
            continue;
        };
        for import in crate_paths(&code) {
            let target = import.split("::").next().unwrap();
            if target != module && !allowed.contains(target) {
                wrong.push(format!(
                    "{}: `{module}` may not import `{target}`",
                    path.display()
                ));
            }
        }
    }
    complain(wrong);
}

/// A grant that nobody needs would let in what nobody thought about.
#[test]
fn the_map_allows_only_what_modules_import() {
    let mut unused = map();
    for Source { module, code, .. } in sources() {
        let Some(allowed) = unused.get_mut(&module) else {
            continue;
        };
        for import in crate_paths(&code) {
            allowed.remove(import.split("::").next().unwrap());
        }
    }
    let wrong = unused.into_iter().flat_map(|(module, unused)| {
        let say = move |target| format!("`{module}` may import `{target}` and does not: take it off the map");
        unused.into_iter().map(say)
    });
    complain(wrong.collect());
}

#[test]
fn no_module_reaches_another_by_super() {
    let mut wrong = Vec::new();
    // Tests may be declared deeper than their file lies.
    for Source { path, code, .. } in sources().into_iter().filter(|source| !source.is_test()) {
        let parts = path.components().count() - 1;
        let depth = if path.ends_with("mod.rs") {
            parts - 1
        } else {
            parts
        };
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

/// The map may grow; these rules of it may not change.
#[test]
fn the_map_keeps_what_must_not_change() {
    let map = map();
    let imports = |module: &str| map[module].iter().map(String::as_str).collect::<Vec<_>>();
    assert!(imports("model").is_empty() && imports("wire").is_empty());
    assert_eq!(imports("command"), ["model"]);
    assert_eq!(imports("state"), ["command", "model"]);
    assert_eq!(imports("plan"), ["command", "model", "state"]);
    assert_eq!(imports("client"), ["api_types", "model"]);
    assert_eq!(imports("api_types"), ["model"]);
    // The command line reaches a cluster only through `client`. The others work on local files and on buckets.
    assert_eq!(
        imports("cli"),
        ["archive", "backup_store", "client", "config", "model", "security"]
    );
    assert_eq!(imports("archive"), ["model"]);
    assert_eq!(imports("http"), ["model"]);
    assert!(!map["consensus"].contains("api") && !map["consensus"].contains("control"));
    for module in [
        "backup_store",
        "security",
        "telemetry",
        "config",
        "engine",
        "runner",
    ] {
        for above in ["consensus", "control", "session", "api", "node", "cli", "dev"] {
            assert!(!map[module].contains(above), "{module} may not import {above}");
        }
    }
    let text = fs::read_to_string(root().join("src/lib.rs")).unwrap();
    for module in map.keys() {
        let declared = text.contains(&format!("\npub mod {module};"));
        assert!(declared, "`{module}` is on the map and does not exist");
    }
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
    for Source { path, code, .. } in sources() {
        for call in banned.iter().filter(|call| code.contains(**call)) {
            wrong.push(format!(
                "{}: `{call}` uses NSS; use `model::dns` or `runner::isolation::account`",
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
        (root().join("dashboard"), LONGEST_FILE),
        (root().join("tests/dashboard"), LONGEST_TEST_FILE),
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

/// `src` itself is exempt: its entries are the public modules.
#[test]
fn folders_are_small_enough_to_scan() {
    let folders: BTreeSet<_> = sources()
        .into_iter()
        .map(|source| source.path.with_file_name(""))
        .collect();
    let wrong = folders.into_iter().filter_map(|folder| {
        let entries = fs::read_dir(root().join(&folder)).unwrap().count();
        let is_large = entries > LARGEST_FOLDER && folder != Path::new("src");
        is_large.then(|| format!("{}: {entries} entries; group them by subject", folder.display()))
    });
    complain(wrong.collect());
}

#[test]
fn rules_of_the_compiler_are_in_place() {
    let read = |path: &str| fs::read_to_string(root().join(path)).unwrap();
    for pure in ["src/state/mod.rs", "src/plan/mod.rs"] {
        let ban = "#![deny(clippy::disallowed_types, clippy::disallowed_methods)]";
        assert!(read(pure).lines().any(|line| line == ban), "{pure} lacks {ban}");
    }
    for top in ["src/lib.rs", "src/main.rs"] {
        let rule = "#![forbid(unsafe_code)]";
        assert!(read(top).lines().any(|line| line == rule), "{top} lacks {rule}");
    }
    let mut wrong = Vec::new();
    for Source {
        path, module, code, ..
    } in sources()
    {
        let pure = matches!(module.as_str(), "state" | "plan");
        if pure
            && ["tokio::", "tracing::", "dns::", "allow(clippy::disallowed"]
                .iter()
                .any(|word| code.contains(word))
        {
            wrong.push(format!("{}: `{module}` is pure", path.display()));
        }
    }
    complain(wrong);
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
