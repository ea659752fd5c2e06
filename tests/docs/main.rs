//! Checks the documentation: every link to a page, a heading or the code resolves, and the generated pages are up to date.

mod make_help;
mod reference;
mod spec;
mod tour;

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Directories that have no pages of ours.
const NOT_OURS: [&str; 3] = ["target", "dist", ".git"];

/// Returns the files below `dir` that have one of these extensions.
fn files(dir: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() && !NOT_OURS.contains(&name) {
            found.extend(files(&path, extensions));
        } else if path
            .extension()
            .is_some_and(|own| extensions.iter().any(|wanted| own == *wanted))
        {
            found.push(path);
        }
    }
    found
}

/// The lines of a page that are not code.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut code = false;
    text.lines().filter(move |line| {
        let fence = line.trim_start().starts_with("```");
        code ^= fence;
        !code && !fence
    })
}

/// What links on a page point to.
fn targets(text: &str) -> Vec<String> {
    let rest = prose(text).flat_map(|line| line.split("](").skip(1));
    rest.filter_map(|rest| rest.split_once(')'))
        .map(|(target, _)| target.to_owned())
        .collect()
}

/// How GitHub names a heading in a link: small letters and digits, and a dash for each space.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter_map(|c| match c {
        ' ' | '-' => Some('-'),
        '_' => Some('_'),
        c if c.is_alphanumeric() => c.to_lowercase().next(),
        _ => None,
    });
    kept.collect()
}

fn anchors(text: &str) -> Vec<String> {
    let headings = prose(text).filter_map(|line| line.strip_prefix('#'));
    headings
        .map(|heading| anchor(heading.trim_start_matches('#')))
        .collect()
}

/// Why a link on `page` leads nowhere.
fn broken(page: &Path, text: &str, target: &str) -> Option<String> {
    if target.contains("://") {
        return None;
    }
    let (file, heading) = target.split_once('#').unwrap_or((target, ""));
    let path = page.parent().unwrap().join(file);
    let there = match (file, fs::metadata(&path)) {
        ("", _) => text.to_owned(),
        (_, Ok(_)) if heading.is_empty() => return None,
        (_, Ok(_)) => fs::read_to_string(&path).unwrap(),
        (_, Err(error)) => return Some(error.to_string()),
    };
    (!anchors(&there).contains(&heading.to_owned())).then(|| "there is no such heading".into())
}

#[test]
fn every_link_between_pages_leads_somewhere() {
    let found = files(reference::root(), &["md"]);
    assert!(found.len() > 5, "{found:?}");
    let mut wrong = Vec::new();
    let mut links = 0;
    for page in found {
        let text = fs::read_to_string(&page).unwrap();
        for target in targets(&text) {
            links += 1;
            if let Some(why) = broken(&page, &text, &target) {
                wrong.push(format!("{}: {target}: {why}", page.display()));
            }
        }
    }
    assert!(links > 10, "hardly any link was found");
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn pages_that_the_code_names_exist() {
    let root = reference::root();
    let sources = ["src", "python/src", "config"].into_iter();
    let mut named = 0;
    for source in sources.flat_map(|dir| files(&root.join(dir), &["rs", "js", "py", "toml", "yml"])) {
        let text = fs::read_to_string(&source).unwrap();
        let names = text
            .split("docs/")
            .skip(1)
            .filter_map(|rest| Some(rest.split_once(".md")?.0));
        for name in names.filter(|name| !name.contains(char::is_whitespace)) {
            named += 1;
            let page = format!("docs/{name}.md");
            assert!(root.join(&page).is_file(), "{} names {page}", source.display());
        }
    }
    assert!(named > 10, "hardly any page is named");
}

#[test]
fn paths_that_the_pages_for_contributors_name_exist() {
    let root = reference::root();
    let mut pages = vec![root.join("CONTRIBUTING.md")];
    for dir in ["docs/contributing", "docs/internals"] {
        pages.extend(files(&root.join(dir), &["md"]));
    }
    let mut wrong = Vec::new();
    let mut named = 0;
    for page in pages {
        let text = fs::read_to_string(&page).unwrap();
        let spans = prose(&text).flat_map(|line| line.split('`').skip(1).step_by(2));
        for path in spans.filter_map(repository_path) {
            named += 1;
            if !root.join(path).exists() {
                wrong.push(format!("{}: {path}", page.display()));
            }
        }
    }
    assert!(named > 100, "hardly any path is named");
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The first word of a code span, if it starts with a folder of the repository and has no `<placeholder>`.
fn repository_path(span: &str) -> Option<&str> {
    let path = span.split(' ').next()?;
    let (top, _) = path.split_once('/')?;
    let is_ours = !top.is_empty() && !NOT_OURS.contains(&top) && reference::root().join(top).is_dir();
    (is_ours && !path.contains('<')).then_some(path)
}

#[test]
fn what_leads_nowhere_is_found() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md");
    let text =
        "# A page `of` mine\n```\n[no](link.md)\n```\n[a](nowhere.md) and [b](#a-page-of-mine), [c](#not)";
    let targets = targets(text);
    assert_eq!(targets, ["nowhere.md", "#a-page-of-mine", "#not"]);
    let wrong = targets.iter().map(|target| broken(&page, text, target).is_some());
    assert_eq!(wrong.collect::<Vec<_>>(), [true, false, true]);
}
