//! Translates a service's `secrets` and `configs`.

use std::{fs, io::Read, path::Path};

use serde_json::Value;

use super::{
    keys::{
        Finding, Keys,
        Severity::{Invalid, Unsupported, Warning},
        scalar,
    },
    paths::{Content, Copied, normalized, target_of},
    service::{Project, Request},
    values::{external, list},
};
use crate::model::{MAX_SECRET_BYTES, Name};

pub(super) fn translate(project: &Project<'_>, keys: &mut Keys<'_>, request: &mut Request) {
    for (key, directory) in [("secrets", "/run/secrets"), ("configs", "/")] {
        for value in keys.take(key).map(list).unwrap_or_default() {
            let source = scalar(value.get("source").unwrap_or(&value)).unwrap_or_default();
            let target = Path::new(directory).join(value["target"].as_str().unwrap_or(&source));
            let (target, definition) = (
                target_of(&target.to_string_lossy()),
                &project.definitions[key][&source],
            );
            if ["mode", "uid", "gid"]
                .iter()
                .any(|option| value.get(option).is_some())
            {
                let text = "`mode`, `uid` and `gid` are not applied; a secret or inline content is readable by all users, and a file keeps its own";
                keys.note(Warning, &format!("{key}.{source}"), text);
            }
            let added = match key {
                _ if !definition.is_object() => Err((
                    Unsupported,
                    format!("is not defined; add it to the top-level `{key}`"),
                )),
                "secrets" => add_secret(project, &source, definition, target, request),
                _ => add_config(project, definition, target, request),
            };
            if let Err((severity, text)) = added {
                keys.note(severity, &format!("{key}.{source}"), &text);
            }
        }
    }
}

/// The value of a secret or a config that comes from `environment` or `content`.
fn inline(project: &Project<'_>, definition: &Value) -> Result<String, Finding> {
    match definition["environment"].as_str() {
        Some(name) => {
            let value = project.variables.get(name).map(str::to_owned);
            value.ok_or_else(|| {
                (
                    Unsupported,
                    format!("the variable {name} is not set; set it, or add it to `.env`"),
                )
            })
        }
        None => scalar(&definition["content"])
            .map_err(|_| (Invalid, "needs `file`, `environment` or `content`".into())),
    }
}

fn add_config(
    project: &Project<'_>,
    definition: &Value,
    target: String,
    request: &mut Request,
) -> Result<(), Finding> {
    let content = match definition["file"]
        .as_str()
        .map(|file| project.directory.join(file))
    {
        _ if external(definition).0 => {
            let text = "is external; run `quorate config put NAME`, add `x-quorate: {configs: [NAME]}` and read the file in $QUORATE_CONFIGS";
            return Err((Unsupported, text.into()));
        }
        Some(path) if path.is_file() => Content::File(path),
        Some(path) => {
            return Err((
                Unsupported,
                format!("{} is not a file; create it", path.display()),
            ));
        }
        None => Content::Text(inline(project, definition)?),
    };
    request.files.retain(|earlier| earlier.target != target);
    request.files.push(Copied {
        target,
        content,
        volume: None,
        is_writable: false,
    });
    Ok(())
}

fn add_secret(
    project: &Project<'_>,
    source: &str,
    definition: &Value,
    target: String,
    request: &mut Request,
) -> Result<(), Finding> {
    let (name, value) = match (external(definition), definition["file"].as_str()) {
        ((true, name), _) => (name.unwrap_or(source).to_owned(), None),
        (_, None) => (
            format!("{}.{source}", project.name),
            Some(inline(project, definition)?.into_bytes()),
        ),
        (_, Some(file)) => {
            let (path, mut value) = (project.directory.join(file), Vec::new());
            request.withheld.push(normalized(&path));
            let read = fs::File::open(&path)
                .and_then(|file| file.take(MAX_SECRET_BYTES as u64 + 1).read_to_end(&mut value));
            read.map_err(|error| {
                (
                    Unsupported,
                    format!("cannot read {}: {error}; create the file", path.display()),
                )
            })?;
            (format!("{}.{source}", project.name), Some(value))
        }
    };
    if value.as_ref().is_some_and(|value| value.len() > MAX_SECRET_BYTES) {
        return Err((
            Unsupported,
            format!("is larger than {MAX_SECRET_BYTES} bytes; make it a config"),
        ));
    }
    let name = name.to_ascii_lowercase().parse::<Name>();
    let name = name.map_err(|why| (Unsupported, format!("{why}; rename the secret")))?;
    request
        .secret_values
        .extend(value.map(|value| (name.clone(), value.into())));
    request.container.secrets.insert(target, name);
    Ok(())
}
