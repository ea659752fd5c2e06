//! The parts of the runner's `files` import in one direction, which the table in its `mod.rs` gives.

use std::{collections::BTreeSet, fs};

use crate::{Source, complain, root, sources};

const FOLDER: &str = "src/runner/files";

/// The parts, in the order of the table.
fn parts() -> Vec<String> {
    let header = fs::read_to_string(root().join(FOLDER).join("mod.rs")).unwrap();
    let rows = header.lines().filter_map(|line| line.strip_prefix("//! | [`"));
    rows.map(|row| row.split_once('`').unwrap().0.to_owned())
        .collect()
}

/// Each file that belongs to a part, with its module's path in the crate.
fn modules() -> Vec<(Vec<String>, Source)> {
    let mut found = Vec::new();
    for source in sources() {
        if !source.path.starts_with(FOLDER) || source.is_test() {
            continue;
        }
        let path = source.path.strip_prefix("src/runner").unwrap().with_extension("");
        let names = path.iter().map(|name| name.to_string_lossy().into_owned());
        let module: Vec<_> = names.filter(|name| name != "mod").collect();
        if module.len() > 1 {
            found.push((module, source));
        }
    }
    found
}

/// Expands the path at the start of `text`, with all of its groups.
fn expand(text: &str) -> Vec<String> {
    let mut paths = Vec::new();
    let mut prefixes = vec![String::new()];
    let mut path = String::new();
    for c in text.chars() {
        match c {
            _ if c.is_alphanumeric() || "_:*".contains(c) => path.push(c),
            '{' if path.ends_with("::") => prefixes.push(path.clone()),
            _ if prefixes.len() == 1 => break,
            ',' | '}' => {
                if !path.ends_with("::") {
                    paths.push(path);
                }
                path = prefixes.last().unwrap().clone();
                if c == '}' {
                    prefixes.pop();
                }
            }
            _ => {}
        }
    }
    paths.extend((!path.ends_with("::")).then_some(path));
    paths
}

/// The names directly below `files` to which the code of `module` refers.
fn imports(module: &[String], code: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    // In a module of tests, `super` is the file itself.
    let tests = code.find("mod tests {").unwrap_or(code.len());
    for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if code[..at].ends_with("::") {
            continue;
        }
        for path in expand(&code[at..]) {
            let mut resolved: Vec<_> = module.iter().map(String::as_str).collect();
            resolved.extend((at > tests).then_some("tests"));
            for name in path.split("::") {
                match name {
                    "crate" => resolved.clear(),
                    "super" => _ = resolved.pop(),
                    name => resolved.push(name),
                }
            }
            if let ["files", name, ..] = resolved[..] {
                found.insert(name.to_owned());
            }
        }
    }
    found
}

#[test]
fn a_part_imports_only_the_parts_above_it() {
    let parts = parts();
    let modules = modules();
    let found: BTreeSet<_> = modules.iter().map(|(module, _)| &module[1]).collect();
    assert_eq!(found, parts.iter().collect(), "the table in {FOLDER}/mod.rs");

    let mut wrong = Vec::new();
    for (module, source) in &modules {
        let part = &module[1];
        let row = parts.iter().position(|listed| listed == part).unwrap();
        for import in imports(module, &source.code) {
            if !parts[..=row].contains(&import) {
                let path = source.path.display();
                wrong.push(format!("{path}: `{part}` must not import `{import}`"));
            }
        }
    }
    complain(wrong);
}

/// Methods of a shared type would let any part call any other without an import.
#[test]
fn no_part_uses_the_task_of_a_placement() {
    let modules = modules();
    assert!(!modules.is_empty(), "{FOLDER} was not found");
    for (_, Source { path, code, .. }) in modules {
        let mut words = code.split(|c: char| !c.is_alphanumeric());
        assert!(!words.any(|word| word == "Actor"), "{}", path.display());
    }
}

#[test]
fn nested_and_relative_imports_are_found() {
    let module = ["files", "cut", "scan"].map(String::from);
    let code = "use super::{draft::Draft, super::send};\n\
        use crate::{\n    files::{disk::{a, b}, kept::{self, c},\n    },\n    model::files,\n};\n\
        fn f() { crate::files::restore::g(layout) }\n\
        mod tests {\n    use super::super::h;\n}";
    let found = Vec::from_iter(imports(&module, code));
    assert_eq!(found, ["cut", "disk", "kept", "restore", "send"]);
}
