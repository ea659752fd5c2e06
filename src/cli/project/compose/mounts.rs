//! Translates a service's `volumes` and `tmpfs`.

use std::{collections::BTreeMap, path::Path};

use serde_json::Value;

use super::{
    keys::{
        Finding, Keys,
        Severity::{Invalid, Unsupported, Warning},
        scalar,
    },
    paths::{self, Content, normalized, target_of},
    service::{Project, Request},
    values::{external, is_true, list, texts},
};
use crate::model::{Mount, MountKind, repository};

/// The keys of a mount in the long syntax.
const ENTRY_KEYS: [&str; 8] = [
    "type",
    "source",
    "target",
    "read_only",
    "bind",
    "volume",
    "tmpfs",
    "consistency",
];

/// An entry of `volumes`, in either syntax.
pub(super) struct Entry {
    pub source: String,
    pub target: String,
    pub read_only: bool,
    is_path: bool,
    is_tmpfs: bool,
}

fn entry(value: &Value) -> Result<Entry, Finding> {
    let field = |key: &str| scalar(&value[key]).unwrap_or_default();
    let (source, target, read_only) = match value
        .as_str()
        .map(|text| Vec::from_iter(text.split(':')))
        .as_deref()
    {
        None => (field("source"), field("target"), is_true(&value["read_only"])),
        Some([target]) => (String::new(), (*target).to_owned(), false),
        Some([source, target, options @ ..]) if options.len() <= 1 => {
            let mut options = options.iter().flat_map(|all| all.split(','));
            (
                (*source).to_owned(),
                (*target).to_owned(),
                options.any(|one| one == "ro"),
            )
        }
        Some(_) => Default::default(),
    };
    let kind = field("type");
    let mut given = value.as_object().into_iter().flat_map(|fields| fields.keys());
    if let Some(key) = given.find(|key| !ENTRY_KEYS.contains(&key.as_str())) {
        return Err((
            Unsupported,
            format!("unknown key `{key}`; a mount has {}", ENTRY_KEYS.join(", ")),
        ));
    }
    if target.is_empty() {
        return Err((
            Invalid,
            format!("{value} is not a mount; write SOURCE:TARGET or SOURCE:TARGET:ro"),
        ));
    } else if !["", "bind", "volume", "tmpfs"].contains(&kind.as_str())
        || !value["volume"]["subpath"].is_null()
    {
        let text = format!("`{target}` is not mounted; use a whole volume, a bind mount or a tmpfs");
        return Err((Unsupported, text));
    }
    Ok(Entry {
        is_path: kind == "bind" || source.starts_with(['.', '/', '~']),
        is_tmpfs: kind == "tmpfs",
        target: target_of(&target),
        source,
        read_only,
    })
}

/// Translates the mounts of a service that runs `image`. The configs and secrets must have been added.
pub(super) fn translate(project: &Project<'_>, image: &str, keys: &mut Keys<'_>, request: &mut Request) {
    let image = repository(image).rsplit('/').next().unwrap_or_default();
    // An entry of a later file replaces one with the same target.
    let (mut entries, mut has_options) = (BTreeMap::new(), false);
    for text in keys.read("tmpfs", texts).unwrap_or_default() {
        let (target, options) = text.split_once(':').unwrap_or((&text, ""));
        let (source, target) = (String::new(), target_of(target));
        has_options |= !options.is_empty();
        entries.insert(
            target.clone(),
            Entry {
                source,
                target,
                read_only: false,
                is_path: false,
                is_tmpfs: true,
            },
        );
    }
    for value in keys.take("volumes").map(list).unwrap_or_default() {
        has_options |= !value["tmpfs"].is_null() || is_true(&value["volume"]["nocopy"]);
        match entry(&value) {
            Ok(entry) => drop(entries.insert(entry.target.clone(), entry)),
            Err((severity, text)) => keys.note(severity, "volumes", &text),
        }
    }
    if has_options {
        keys.note(
            Warning,
            "volumes",
            "`nocopy` and the options of a tmpfs are not applied; remove them",
        );
    }
    for entry in entries.into_values() {
        if let Some((severity, text)) = add_volume(project, image, &entry, request) {
            keys.note(severity, "volumes", &text);
        }
    }
    check_nesting(keys, request);
}

/// A single file or a secret is written into the container before it starts, and not mounted on top of other mounts.
fn check_nesting(keys: &mut Keys<'_>, request: &mut Request) {
    let Request { container, files, .. } = request;
    let files = files
        .iter()
        .filter(|one| !matches!(one.content, Content::Directory(_)));
    let targets = Vec::from_iter(files.map(|one| &one.target).chain(container.secrets.keys()));
    container.mounts.retain(|one| {
        let Some(inner) = targets
            .iter()
            .find(|target| Path::new(target).starts_with(&one.target))
        else {
            return true;
        };
        if one.kind == MountKind::Tmpfs {
            keys.note(
                Warning,
                "tmpfs",
                &format!("{} is not mounted, because it would hide {inner}", one.target),
            );
        } else if one.is_persistent() {
            keys.note(
                Warning,
                "volumes",
                &format!(
                    "{inner} is written into the volume at {}, and replaces any such file there",
                    one.target
                ),
            );
        }
        one.kind != MountKind::Tmpfs
    });
}

fn add_volume(project: &Project<'_>, image: &str, entry: &Entry, request: &mut Request) -> Option<Finding> {
    let Entry {
        source,
        target,
        read_only,
        ..
    } = entry;
    let (root, path) = (
        normalized(project.directory),
        normalized(&project.directory.join(source)),
    );
    let plain = if entry.is_tmpfs {
        Mount::of(MountKind::Tmpfs, "", target)
    } else if source.is_empty() {
        Mount::of(MountKind::Anonymous, "", target)
    } else if !entry.is_path {
        match named_volume(project, source, target) {
            Ok(volume) => volume,
            Err(text) => return Some((Unsupported, format!("`{source}` is not mounted, because {text}"))),
        }
    } else if source.starts_with('~') {
        let text = format!(
            "`{source}` is not uploaded, because it is in your home directory; copy it into the project, or use a secret"
        );
        return Some((Unsupported, text));
    } else if source.starts_with('/') && (!path.starts_with(&root) || root.parent().is_none()) {
        Mount::of(MountKind::Host, source, target)
    } else {
        return paths::add(&root, path, image, entry, request);
    };
    request.container.mounts.push(Mount {
        read_only: *read_only,
        ..plain
    });
    None
}

fn named_volume(project: &Project<'_>, source: &str, target: &str) -> Result<Mount, &'static str> {
    let definition = project.definitions["volumes"].get(source);
    let definition =
        definition.ok_or("it is not defined; check its spelling, or add it to the top-level `volumes`")?;
    if definition["driver"]
        .as_str()
        .is_some_and(|driver| driver != "local")
    {
        return Err("it has a driver; create it on the engine, and mark it `external`");
    }
    let plain = match external(definition) {
        (true, name) => return Ok(Mount::of(MountKind::External, name.unwrap_or(source), target)),
        // `docker compose config` writes the default name into every definition.
        (false, Some(name)) if name != format!("{}_{source}", project.name) => {
            Mount::of(MountKind::Named, name, target)
        }
        (false, _) => Mount::of(MountKind::Volume, source, target),
    };
    let options = definition["driver_opts"].as_object().into_iter().flatten();
    let driver_opts = options
        .map(|(key, value)| (key.clone(), scalar(value).unwrap_or_default()))
        .collect();
    Ok(Mount { driver_opts, ..plain })
}
