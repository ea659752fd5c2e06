//! Fits a service's volumes, files and secrets to the policy, and to the data that its agent already has.

use super::Fitting;
use crate::{
    model::{ChangePolicy, Grant, Injection, Mount, MountKind, is_default_secret_path},
    project::compose::{
        keys::Severity::{Unsupported, Warning},
        paths::SEEDED_SUFFIX,
    },
};

/// Host paths that only set the time zone, which a service can do without.
const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

impl Fitting<'_> {
    /// A directory keeps the volume that it has in the running agent, whatever its local files are by now.
    pub(super) fn data_directories(&mut self) {
        let earlier = self.current.and_then(|current| current.container.as_deref());
        let earlier = earlier.map_or(&[][..], |earlier| &earlier.mounts);
        let directory_of = |one: &Mount| {
            let volume = one.source.trim_end_matches(SEEDED_SUFFIX).to_owned();
            (one.kind, volume, one.target.clone())
        };
        for one in &mut self.request.container.mounts {
            let kept = earlier.iter().find(|old| directory_of(old) == directory_of(one));
            let seed = self
                .request
                .seeds
                .iter()
                .position(|seed| seed.target == one.target);
            if let Some(kept) = kept.filter(|kept| seed.is_some() || kept.source.ends_with(SEEDED_SUFFIX)) {
                *one = kept.clone();
            }
            let Some(seed) = seed else { continue };
            let what = match kept {
                None => {
                    "becomes a volume that starts with its local files, and later changes of them are not copied"
                }
                Some(_) => {
                    self.request.seeds.remove(seed);
                    "keeps its volume, so its local files are not copied"
                }
            };
            let text = format!("{} {what}; if it has files to deploy, mark it `:ro`", one.target);
            self.report.note(Warning, self.name, "volumes", &text);
        }
    }

    pub(super) fn mounts(&mut self) {
        let earlier = self.current.and_then(|current| current.container.as_deref());
        let mut mounts = std::mem::take(&mut self.request.container.mounts);
        // A directory that was empty at first may have been filled by a local run since. The data in the cluster stays in use.
        self.request.files.retain(|copied| {
            let is_its_volume = |source: &String| {
                let seeded = source.strip_suffix(SEEDED_SUFFIX).filter(|_| copied.is_writable);
                copied.volume.as_deref() == Some(seeded.unwrap_or(source))
            };
            let mut volumes = earlier.into_iter().flat_map(|earlier| &earlier.mounts);
            let kept = volumes.find(|one| one.target == copied.target && is_its_volume(&one.source));
            if let Some(kept) = kept {
                let text = format!("{} keeps its volume `{}`, so its local files are not copied; rename the directory to copy them", kept.target, kept.source);
                self.report.note(Warning, self.name, "volumes", &text);
            }
            mounts.extend(kept.cloned());
            kept.is_none()
        });
        // Applying from a checkout that lacks a build's output would otherwise take the files away.
        let was_copied = |one: &&Mount| {
            let copies = earlier
                .filter(|earlier| earlier.files.is_some())
                .into_iter()
                .flat_map(|earlier| &earlier.mounts);
            (one.kind == MountKind::Empty || self.request.stand_ins.contains(&one.source))
                && copies
                    .filter(|copy| copy.kind == MountKind::Empty)
                    .any(|copy| copy.target == one.target)
        };
        let is_lost = |one: &&Mount| one.kind != MountKind::Empty || self.request.files.is_empty();
        if let Some(lost) = mounts.iter().filter(was_copied).find(is_lost) {
            let text = format!(
                "{} has files in the running agent, but its source is now missing or empty; restore them",
                lost.target
            );
            self.note(Unsupported, "volumes", &text);
        }
        mounts.retain(|one| {
            let consequence = format!("{} is not mounted", one.target);
            let is_needed = one.kind != MountKind::Tmpfs && !TIME_ZONE_FILES.contains(&one.source.as_str());
            let severity = if is_needed { Unsupported } else { Warning };
            one.needed_grants()
                .all(|grant| self.allows(grant, severity, "volumes", &consequence))
        });
        self.request.container.mounts = mounts;
    }

    /// Whether the service's agent will keep its changes to the files of its container.
    fn keeps_image(&self) -> bool {
        let mut spec = self.spec.clone();
        match self.current {
            Some(current) => spec.inherit_defaults(current),
            None => spec.add_defaults(self.cluster.version),
        }
        spec.has_kept_image()
    }

    /// Docker Compose passes unnamed volumes on to a service's next container. Here they become volumes of the project.
    pub(super) fn unnamed_volumes(&mut self) {
        // Replicas cannot share an image's volume. One that may have data stays, so that the managers reject the replicas instead.
        let earlier = self.current.and_then(|current| current.container.as_deref());
        let keeps = self.spec.replicas == 1 || earlier.is_some_and(|earlier| earlier.keeps_image_volumes);
        let keeps_image = self.keeps_image();
        if !keeps && !keeps_image && self.current.is_none() && self.request.build.is_none() {
            let text = "if the image has a VOLUME, each replica gets its own, which is deleted with its container; mount a named volume there to keep the data";
            self.note(Warning, "replicas", text);
        }
        let container = &mut self.request.container;
        container.keeps_image_volumes = keeps;
        let has_data = |one: &&mut Mount| {
            one.kind == MountKind::Anonymous && !one.read_only && !Mount::is_disposable(&one.target)
        };
        for one in container.mounts.iter_mut().filter(has_data) {
            if self.spec.replicas == 1 {
                *one = Mount::unnamed_volume(&self.spec.name, &one.target);
            } else if !keeps_image {
                let text = format!(
                    "each replica's {} would be deleted with its container; use a named volume, or `tmpfs`",
                    one.target
                );
                self.report.note(Unsupported, self.name, "volumes", &text);
            }
        }
    }

    pub(super) fn files(&mut self) {
        let has_files = !(self.request.files.is_empty() && self.request.seeds.is_empty());
        if has_files
            && !self.allows(
                Grant::ImageUser,
                Unsupported,
                "volumes",
                "the project's files and configs are not mounted",
            )
        {
            self.request.files.clear();
            self.request.seeds.clear();
        }
        let writable = self.request.files.iter().filter(|one| one.is_writable);
        let writable = Vec::from_iter(writable.map(|one| one.target.clone()));
        if self.keeps_image() {
            self.request.container.kept_paths = writable;
        } else if !writable.is_empty() {
            let text = format!(
                "each container gets a copy of {}, and loses what it writes there; keep data in a named volume, and mark the rest `:ro`",
                writable.join(", ")
            );
            self.note(Warning, "volumes", &text);
        }
        // The image's own files in a directory are hidden, as by a bind mount.
        let directories = self.request.files.iter().filter(|one| one.volume.is_some());
        let mounts = &mut self.request.container.mounts;
        mounts.extend(directories.map(|one| Mount::of(MountKind::Empty, "", &one.target)));
        mounts.sort_by(|one, other| one.target.cmp(&other.target));

        let mut secrets = std::mem::take(&mut self.request.container.secrets);
        secrets.retain(|path, _| {
            is_default_secret_path(path)
                || self.allows(
                    Grant::ImageUser,
                    Unsupported,
                    "secrets",
                    &format!("{path} is not mounted"),
                )
        });
        for name in secrets.values() {
            if !self
                .spec
                .secrets
                .iter()
                .any(|one| one.name == *name && one.env.is_none())
            {
                let on_change = Some(ChangePolicy::Restart);
                self.spec.secrets.push(Injection {
                    name: name.clone(),
                    env: None,
                    on_change,
                });
            }
        }
        self.request
            .secret_values
            .retain(|name, _| secrets.values().any(|used| used == name));
        self.request.container.secrets = secrets;
    }
}
