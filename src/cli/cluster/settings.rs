//! `quorate cluster settings`: shows and changes the configuration that all managers share.

use std::{collections::BTreeMap, path::Path};

use clap::Args;

use crate::{CliError, Context, containers::container::pair, output::Row, terminal::input};

/// The arguments of `quorate cluster settings`.
#[derive(Debug, Args)]
pub struct SettingsArgs {
    /// Settings to store, such as `gateway.domain=agents.example.org`; without any change, the stored settings are shown
    #[arg(value_name = "KEY=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Store the content of a file, or of standard input for `-`; use this for secret values (repeatable)
    #[arg(long, value_name = "KEY=FILE", value_parser = pair)]
    from_file: Vec<(String, String)>,
    /// Remove a setting, so that its default applies again (repeatable)
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
}

struct Setting<'a>(&'a str, &'a str);

impl Row for Setting<'_> {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["KEY", "VALUE"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let value = match self.1.split_once('\n') {
            Some((first, _)) => format!("{first} …"),
            None => self.1.to_owned(),
        };
        vec![self.0.to_owned(), value]
    }
}

pub(super) async fn run(context: &Context, args: SettingsArgs) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    let mut all: Vec<_> = args.unset.into_iter().map(|key| (key, None)).collect();
    all.extend(args.set.into_iter().map(|(key, value)| (key, Some(value))));
    for (key, file) in args.from_file {
        let text = input::text(Path::new(&file), &format!("the value of `{key}`"))?;
        all.push((key, Some(text.trim().to_owned())));
    }
    let mut changes = BTreeMap::new();
    for (key, value) in all {
        if let Some(value) = &value {
            let next = format!("check where it comes from; `--unset {key}` removes a setting");
            input::require_value(value.as_bytes(), &format!("`{key}`"), &next)?;
        }
        if changes.insert(key.clone(), value).is_some() {
            return Err(CliError::usage(
                format!("`{key}` is given more than once"),
                "give each key once",
            ));
        }
    }
    if changes.is_empty() {
        let settings = client.settings().await?;
        let values = settings.values.iter();
        let rows: Vec<_> = values.map(|(key, value)| Setting(key, value)).collect();
        return output.rows(&rows, &settings);
    }
    let changed = client.change_settings(changes).await?;
    output.changed(
        "the settings were stored; `quorate cluster health` reports any manager that does not use them",
        &changed,
    )
}
