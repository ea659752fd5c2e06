//! How changes are shown, and how flags are written into a project file.

use super::*;
use crate::project::spec::merge;

fn between(old: &Value, new: &Value) -> Changes {
    let spec = |fields| {
        let mut whole = json!({"name": "shop", "command": "serve"});
        merge(&mut whole, fields);
        serde_json::from_value::<AgentSpec>(whole).unwrap()
    };
    Changes::between(&spec(old), &spec(new))
}

#[test]
fn the_values_of_variables_are_not_shown() {
    let old = json!({"env": {"A": "secret", "B": "secret"}});
    let changes = between(
        &old,
        &json!({"env": {"B": "other", "C": "secret"}, "args": ["-v"]}),
    );
    let command = r#"~ command: "serve" -> "serve -v""#;
    assert_eq!(changes.lines, [command, "- env.A", "~ env.B", "+ env.C"]);
}

#[test]
fn saving_keeps_comments_and_merges_settings() {
    let text = "# Shop\nenv = { A = '1' }\ncommand = 'sh a.sh'\n\n# Built here\n[build]\ncommand = 'make'\n";
    let flags = [
        json!({"env": {"B": "2"}}),
        json!({"keyed": true}),
        json!({"command": "sh", "args": ["b.sh"]}),
    ];
    let saved = save::edit(text, &flags).unwrap().text.unwrap();
    let expected = "# Shop\nenv = { A = \"1\", B = \"2\" }\ncommand = \"sh\"\nargs = [\"b.sh\"]\nkeyed = true\n\n\
        # Built here\n[build]\ncommand = 'make'\n";
    assert_eq!(saved, expected);
    assert!(save::edit(&saved, &flags).unwrap().lines.is_empty());
    for other_form in ["[env]\nA = '1'\n", "environment = ['A=1']\n"] {
        assert_eq!(save::edit(other_form, &flags).unwrap().text, None);
    }
}

#[test]
fn saving_shows_no_credentials() {
    let env = json!({"OPENAI_API_KEY": "private", "DB": "postgres://a:private@db/a", "MAX_TOKENS": "512"});
    let edit = save::edit("env = { PGPASSWORD = 'private' }", &[json!({"env": env})]).unwrap();
    let shown = edit.lines.concat();
    assert!(shown.contains("512") && !shown.contains("private"), "{shown}");
    assert_eq!(edit.text.unwrap().matches("private").count(), 3);
}
