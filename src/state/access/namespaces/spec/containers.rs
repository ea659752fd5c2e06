//! Checks the parts of a spec that an engine interprets: the image, and the `container` settings.

use super::{SpecCheck, Verdict};
use crate::{
    command::Rejection,
    model::{
        ContainerSpec, Mount, MountKind, Name, UPLOAD_REGISTRY, UploadedImage, name_prefix, registry_of,
        sha256_of,
    },
};

impl SpecCheck<'_> {
    /// An engine holds the uploaded images of all namespaces, and finds one by its name, its digest or its id.
    pub(super) fn image(
        &self,
        image: Option<&str>,
        digest: Option<&str>,
        upload: Option<&UploadedImage>,
    ) -> Verdict {
        if let Some(UploadedImage {
            config,
            layers,
            released: _,
        }) = upload
        {
            self.bundle(*config)?;
            layers.iter().try_for_each(|id| self.bundle(*id))?;
        }
        let Some(image) = image else { return Ok(()) };
        if image.starts_with("sha256:") || image.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(Rejection::Forbidden(format!(
                "`image` is `{image}`, which an engine would take for the id of any image that it has: use a name with a tag"
            )));
        }
        if !registry_of(image).eq_ignore_ascii_case(UPLOAD_REGISTRY) {
            return Ok(());
        }
        let is_own = image
            .split_once('/')
            .is_some_and(|(_, agent)| agent.parse::<Name>().is_ok() && self.namespace.name.owns(agent));
        let has_its_digest =
            |upload: &UploadedImage| digest.is_none_or(|digest| sha256_of(digest) == Some(upload.config.0));
        if is_own && upload.is_some_and(has_its_digest) {
            return Ok(());
        }
        Err(Rejection::Forbidden(format!(
            "`image` is `{image}`, but it, `image_digest` and `image_upload` do not describe an image that namespace `{}` has \
             uploaded: upload one with `quorate deploy`",
            self.namespace.name
        )))
    }

    pub(super) fn container(&self, container: &ContainerSpec) -> Verdict {
        let ContainerSpec {
            project,
            networks,
            mounts,
            files,
            secrets,
            privileged,
            cap_add,
            // These apply only in the agent's own container, and on networks that the namespace owns.
            aliases: _,
            hostname: _,
            extra_hosts: _,
            keeps_image_volumes: _,
            kept_paths: _,
            shm_bytes: _,
            // The image policy decides on these.
            publish: _,
            as_image_user: _,
            user: _,
        } = container;
        self.own("container.project", project)?;
        for network in networks {
            // Without a separator, the name could be `host` or the start of a network's id.
            if name_prefix(network.as_str()) == network.as_str() {
                let own = &self.namespace.name;
                return Err(Rejection::Forbidden(format!(
                    "`container.networks` names `{network}`: in namespace `{own}`, use a name that starts with `{own}-`"
                )));
            }
            self.own("container.networks", network.as_str())?;
        }
        mounts.iter().try_for_each(|mount| self.mount(mount))?;
        files.map_or(Ok(()), |id| self.bundle(id))?;
        secrets
            .values()
            .try_for_each(|name| self.own("container.secrets", name))?;
        self.unset("container.privileged", !privileged)?;
        self.unset("container.cap_add", cap_add.is_empty())
    }

    fn mount(&self, mount: &Mount) -> Verdict {
        let Mount {
            kind,
            source,
            driver_opts,
            seed,
            target: _,
            read_only: _,
            exclusive: _,
        } = mount;
        match kind {
            MountKind::Volume | MountKind::Anonymous | MountKind::Empty | MountKind::Tmpfs => {}
            MountKind::Named | MountKind::External => self.own("container.mounts.source", source)?,
            MountKind::Host => self.unset("container.mounts.kind", false)?,
        }
        self.unset("container.mounts.driver_opts", driver_opts.is_empty())?;
        seed.map_or(Ok(()), |id| self.bundle(id))
    }

    /// Rejects a setting that would reach beyond every namespace.
    pub(super) fn unset(&self, field: &str, is_unset: bool) -> Verdict {
        is_unset.then_some(()).ok_or_else(|| {
            Rejection::Forbidden(format!(
                "`{field}` gives access to the engine's machine, which reaches beyond namespace `{}`: remove it, or ask an admin \
                 to deploy this spec",
                self.namespace.name
            ))
        })
    }
}
