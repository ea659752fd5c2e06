//! Checks `config/release.ld`, because the linker ignores a pattern that matches nothing.

use std::fs;

use super::root;

/// Splits the start of a pattern into its words, each of which follows its length:
/// <https://doc.rust-lang.org/rustc/symbol-mangling/v0.html#identifier>.
fn words(mut pattern: &str) -> Vec<&str> {
    let mut words = Vec::new();
    while let Some(start) = pattern
        .find(|c: char| !c.is_ascii_digit())
        .filter(|start| *start > 0)
    {
        let length: usize = pattern[..start].parse().unwrap();
        let (word, rest) = pattern[start..].split_at(length);
        words.push(word);
        pattern = rest;
    }
    words
}

#[test]
fn the_linker_script_names_modules_that_exist() {
    let script = fs::read_to_string(root().join("config/release.ld")).unwrap();
    let paths = script.split(".text.*").map(words);
    let own =
        Vec::from_iter(paths.filter(|path| path.first().is_some_and(|name| name.starts_with("quorate"))));
    assert!(own.len() > 10, "the patterns were not found");
    for path in own {
        let module = root()
            .join("src")
            .join(path.join("/").trim_start_matches("quorate_"));
        assert!(
            module.is_dir() || module.with_extension("rs").is_file(),
            "{path:?}"
        );
    }
}
