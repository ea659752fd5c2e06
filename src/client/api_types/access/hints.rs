//! Marks the advice that a token of a namespace cannot follow.
//!
//! Errors and reasons are written once for all readers, and some are stored in the state. The API and the command line pass them
//! through [`mark_admin_advice`] where they know that the reader belongs to a namespace.

use crate::model::text::without_output;

/// Advice without a command, and the action that it stands for.
const PHRASES: [(&str, &str); 15] = [
    ("add a container", "add a container"),
    ("free up disk space", "free up disk space"),
    ("free up space", "free up disk space"),
    ("raise `fs.", "change a machine's settings"),
    ("a more privileged role", "create such a token"),
    ("`docker inspect`", "run `docker inspect`"),
    ("upgrade the runner", "upgrade a runner"),
    ("start the missing managers", "start a manager"),
    ("manager's log", "read a manager's log"),
    ("leader's log", "read a manager's log"),
    ("set `gateway.", SETTINGS),
    ("change `gateway.", SETTINGS),
    ("set `acme.", SETTINGS),
    ("raise `blobs.quota`", SETTINGS),
    ("set `adoption.", SETTINGS),
];
const SETTINGS: &str = "change the cluster's settings";

/// Whether a scoped operator can run a command, given as the words after `quorate`. `docs/reference/roles.md` has the calls behind them.
fn is_open(words: &[&str]) -> bool {
    match words {
        ["cluster", "status", ..]
        | ["cluster", "ca", "save", ..]
        | ["container" | "pool" | "namespace", "ls" | "get", ..]
        | ["pool", "images"]
        | ["gateway", "status" | "url" | "ls", ..] => true,
        ["token", "create", flags @ ..] => flags.contains(&"--agent"),
        ["secret", verb, ..] => *verb != "rotate-key",
        [noun, ..] => !matches!(
            *noun,
            "backup"
                | "cluster"
                | "container"
                | "discovery"
                | "emergency"
                | "engine"
                | "gateway"
                | "invite"
                | "join"
                | "leave"
                | "machine"
                | "namespace"
                | "pool"
                | "setup"
                | "sso"
        ),
        [] => true,
    }
}

/// Appends a note if a text advises something that needs an admin, and does not say so. Returns whether it did.
pub fn mark_admin_advice(text: &mut String) -> bool {
    // A program's own output is not advice, and a viewer must not see parts of it.
    let advice = without_output(text);
    if ["an admin", "token of the whole cluster"]
        .iter()
        .any(|said| advice.contains(said))
    {
        return false;
    }
    let commands = advice.split("`quorate ").skip(1).filter_map(|rest| {
        let words: Vec<_> = rest.split_once('`')?.0.split_whitespace().collect();
        let name = words[..words.len().min(2)].join(" ");
        (!is_open(&words)).then(|| format!("run `quorate {name}`"))
    });
    let phrases = PHRASES.iter().filter(|(phrase, _)| advice.contains(phrase));
    let mut actions = Vec::new();
    for action in commands.chain(phrases.map(|(_, action)| (*action).to_owned())) {
        if !actions.contains(&action) {
            actions.push(action);
        }
    }
    if actions.is_empty() {
        return false;
    }
    let actions = actions.join(" or ");
    text.push_str(&format!(" (a namespace's token cannot {actions}: ask an admin)"));
    true
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    #[test]
    fn advice_that_needs_an_admin_is_marked_once() {
        for (advice, actions) in [
            (
                "run `quorate container uncordon` on one of them, or add a container",
                "run `quorate container uncordon` or add a container",
            ),
            (
                "see `quorate pool images`, then `quorate pool images --uploads`",
                "run `quorate pool images`",
            ),
            (
                "`quorate cluster health` names it; see `quorate cluster health`",
                "run `quorate cluster health`",
            ),
            (
                "run `quorate token create ci --role viewer`",
                "run `quorate token create`",
            ),
        ] {
            let mut text = advice.to_owned();
            assert!(mark_admin_advice(&mut text) && !mark_admin_advice(&mut text));
            assert_eq!(
                text,
                format!("{advice} (a namespace's token cannot {actions}: ask an admin)")
            );
        }
    }

    /// A message that is reworded must not silently lose its note.
    #[test]
    fn each_phrase_is_in_a_message() {
        let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("..")];
        let mut unused = Vec::from(PHRASES.map(|(phrase, _)| phrase));
        while let Some(path) = paths.pop() {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name.contains("tests") || name == "hints.rs" {
                continue;
            }
            if let Ok(entries) = fs::read_dir(&path) {
                paths.extend(entries.map(|entry| entry.unwrap().path()));
            } else if name.ends_with(".rs") {
                let text = fs::read_to_string(&path).unwrap();
                unused.retain(|phrase| !text.contains(phrase));
            }
        }
        assert_eq!(unused, [""; 0]);
    }

    #[test]
    fn other_advice_and_the_output_of_programs_stay() {
        for advice in [
            "`quorate agent logs web` shows its output",
            "see `quorate container ls` and `quorate cluster status`",
            "create one with `quorate token create NAME --agent shop-web`",
            "an admin can allow it with `quorate namespace update shop --reach x`",
            "exited with status 1; its last words: run `quorate cluster hunter2`",
            "`quorate ` and `quorate cluster",
        ] {
            assert!(!mark_admin_advice(&mut advice.to_owned()), "{advice}");
        }
    }
}
