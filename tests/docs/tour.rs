//! Checks that the links of `docs/tour.md` still match the code.
//!
//! A step of the tour is a numbered list item. It links to its code first, and to its tests after `- Test`. The text of a link to
//! a source file is a code span with the name of an item or a test that the file defines. Items are found by their declaration
//! lines, which relies on rustfmt's layout.

use std::{fs, path::Path};

use crate::reference::root;

/// Returns the text and the target of each link that does not lead to another page.
fn source_links(text: &str) -> Vec<(&str, &str)> {
    let links = text.split('[').skip(1).filter_map(|rest| {
        let (label, rest) = rest.split_once("](")?;
        Some((label, rest.split_once(')')?.0))
    });
    let is_page = |target: &str| target.starts_with('#') || target.contains(".md") || target.contains("://");
    links.filter(|(_, target)| !is_page(target)).collect()
}

/// Returns each numbered list item, with its indented lines.
fn steps(page: &str) -> Vec<String> {
    let mut steps = Vec::new();
    let mut lines = page.lines().peekable();
    while let Some(line) = lines.next() {
        let number = line.split_once(". ").map(|(number, _)| number.parse::<u8>());
        if matches!(number, Some(Ok(_))) {
            let mut step = line.to_owned();
            while let Some(more) = lines.next_if(|next| next.is_empty() || next.starts_with(' ')) {
                step.push('\n');
                step.push_str(more);
            }
            steps.push(step);
        }
    }
    steps
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}

/// Whether the line declares `name` with one of these keywords.
fn declares(line: &str, keywords: &[&str], name: &str) -> bool {
    let line = line.trim_start();
    let restricted = line.strip_prefix("pub(").and_then(|rest| rest.split_once(") "));
    let line = restricted.map_or(line, |(_, rest)| rest);
    let mut words = words(line).skip_while(|word| ["pub", "const", "async"].contains(word));
    line.starts_with(char::is_alphabetic)
        && words.next().is_some_and(|word| keywords.contains(&word))
        && words.next() == Some(name)
}

/// Whether the Rust source defines `name`, which is `function`, `Type` or `Type::method`.
fn defines_item(source: &str, name: &str) -> bool {
    let Some((owner, method)) = name.split_once("::") else {
        let mut top_level = source.lines().filter(|line| !line.starts_with(' '));
        return top_level.any(|line| declares(line, &["fn", "struct", "enum", "trait"], name));
    };
    let mut in_impl = false;
    source.lines().any(|line| {
        if line.starts_with("impl") {
            in_impl = words(line).any(|word| word == owner);
        } else if line == "}" {
            in_impl = false;
        }
        in_impl && declares(line, &["fn"], method)
    })
}

/// Whether the Rust or Python source defines a test function with this name.
fn defines_test(source: &str, name: &str) -> bool {
    let mut marked = false;
    source.lines().map(str::trim_start).any(|line| {
        let rust = marked && declares(line, &["fn"], name);
        let python = name.starts_with("test_") && declares(line, &["def"], name);
        // Other attributes, such as `#[ignore]`, may stand between the mark and the function.
        marked = line == "#[test]" || line.starts_with("#[tokio::test") || (marked && line.starts_with("#["));
        rust || python
    })
}

/// Returns the name in a link's text, and the content of the file that the link leads to.
fn follow<'a>(dir: &Path, label: &'a str, target: &str) -> Result<(&'a str, String), &'static str> {
    if target.contains('#') {
        return Err("line numbers go out of date");
    }
    let name = label.strip_prefix('`').and_then(|rest| rest.strip_suffix('`'));
    let name = name.ok_or("the text is not a code span")?;
    let source = fs::read_to_string(dir.join(target)).map_err(|_| "there is no such file")?;
    Ok((name, source))
}

/// Returns the problems of a page whose links are relative to `dir`.
fn problems(dir: &Path, page: &str) -> Vec<String> {
    let mut problems = Vec::new();
    let mut test_links = Vec::new();
    let steps = steps(page);
    for step in &steps {
        let (code, tests) = step.split_once("- Test").unwrap_or((step, ""));
        for (kind, part) in [("code", code), ("a test", tests)] {
            if source_links(part).is_empty() {
                let title = step.lines().next().unwrap();
                problems.push(format!("{title}: no link to {kind}"));
            }
        }
        test_links.extend(source_links(tests));
    }
    for (label, target) in source_links(page) {
        let wants_test = test_links.contains(&(label, target));
        let problem = match follow(dir, label, target) {
            Err(problem) => problem,
            Ok((name, source)) if wants_test && !defines_test(&source, name) => "no such test in the file",
            Ok((name, source)) if !wants_test && !defines_item(&source, name) => "no such item in the file",
            Ok(_) => continue,
        };
        problems.push(format!("{label}: {problem} ({target})"));
    }
    problems
}

#[test]
fn each_step_of_the_tour_links_to_its_code_and_its_test() {
    let docs = root().join("docs");
    let page = fs::read_to_string(docs.join("tour.md")).unwrap();
    assert!(!steps(&page).is_empty(), "no step was found");
    let problems = problems(&docs, &page);
    assert!(problems.is_empty(), "docs/tour.md: {problems:#?}");
}

#[test]
fn a_wrong_link_in_a_tour_is_found() {
    // The links lead to this file.
    let page = "\
1. Right.
   - Code: [`follow`](tour.rs), as in [the manual](README.md#top)
   - Test: [`a_wrong_link_in_a_tour_is_found`](tour.rs)
2. Wrong.
   - Code: [`renamed`](tour.rs), [`moved`](gone.rs), [`steps`](tour.rs#L1), [here](tour.rs)
   - Tests: [`words`](tour.rs)
3. Bare.

After the steps: [`Gone`](tour.rs).";
    assert_eq!(
        problems(&root().join("tests/docs"), page),
        [
            "3. Bare.: no link to code",
            "3. Bare.: no link to a test",
            "`renamed`: no such item in the file (tour.rs)",
            "`moved`: there is no such file (gone.rs)",
            "`steps`: line numbers go out of date (tour.rs#L1)",
            "here: the text is not a code span (tour.rs)",
            "`words`: no such test in the file (tour.rs)",
            "`Gone`: no such item in the file (tour.rs)",
        ]
    );
}

#[test]
fn only_definitions_count_as_items_and_tests() {
    let source = [
        "// fn commented() {}",
        "pub(crate) struct Log;",
        "impl<T> Disk<T> for Log {",
        "    pub(in crate::log) async fn sync(&self) {",
        "        called();",
        "    }",
        "}",
        "fn open() {}",
        "#[tokio::test(start_paused = true)]",
        "#[ignore = \"slow\"]",
        "async fn syncs() {}",
        "fn fixture() {}",
        "    def test_saves(self):",
        "    def setUp(self):",
    ]
    .join("\n");
    for name in ["Log", "Log::sync", "open"] {
        assert!(defines_item(&source, name), "{name}");
    }
    for name in ["commented", "called", "Lo", "sync", "Other::sync", "Log::open"] {
        assert!(!defines_item(&source, name), "{name}");
    }
    for name in ["syncs", "test_saves"] {
        assert!(defines_test(&source, name), "{name}");
    }
    for name in ["open", "fixture", "setUp", "test_gone"] {
        assert!(!defines_test(&source, name), "{name}");
    }
}
