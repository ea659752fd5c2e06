//! Records which scopes have sent the bytes of a bundle.
//!
//! A bundle is stored once, whoever uploads it. A scope may use it only if one of its agents does already, or if it has sent every
//! byte itself, so knowing the digest is not enough. The API stages a scope's parts as an incomplete bundle with a private id.
//! Once the digest is verified, the last `Append` moves them to the bundle's id, or `Claim` shares a copy that is stored already.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    State,
    cluster::quota::Shared,
    command::Rejection,
    model::{BundleId, NamespaceName, Revision, Scope, named::named},
};

/// The most scopes that are recorded for one bundle. The oldest one is dropped, and has to upload the bundle again.
const MAX_SENDERS: usize = 64;

/// The progress of scoped uploads of one bundle.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub(crate) struct Upload {
    /// Each scope with the number of leading bytes that it has sent, the most recent last.
    senders: Vec<(Scope, u64)>,
    /// The namespace whose quota the bundle counts against until it is first deployed.
    #[serde(default)]
    pub(super) payer: Option<NamespaceName>,
}

named!(Upload, omit & ["payer"]);

impl Upload {
    /// All namespaces that it names.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = &NamespaceName> {
        let senders = self.senders.iter().flat_map(|(scope, _)| scope.namespaces());
        senders.chain(&self.payer)
    }
}

impl State {
    /// How many leading bytes of a bundle a scope is known to have.
    fn known_bytes(&self, scope: &Scope, id: BundleId) -> u64 {
        let is_pinned = |name: &NamespaceName| {
            let held = self
                .holdings(name.as_str())
                .and_then(|held| held.bundles.get(&id));
            held.is_some_and(|held| held.pins > 0)
        };
        if scope.is_cluster() || scope.namespaces().iter().any(is_pinned) {
            return u64::MAX;
        }
        let senders = self
            .uploads
            .get(&id)
            .into_iter()
            .flat_map(|upload| &upload.senders);
        let own = senders.filter(|(sender, _)| scope.includes(sender));
        own.map(|(_, bytes)| *bytes).max().unwrap_or_default()
    }

    /// Whether a bundle exists, and a scope may deploy and download it.
    pub fn shows_bundle(&self, scope: &Scope, id: BundleId) -> bool {
        self.bundle(id)
            .is_some_and(|bundle| self.known_bytes(scope, id) >= bundle.bytes)
    }

    /// Like [`Self::upload_offset`], but only the bytes that the scope has sent count.
    pub fn upload_offset_in(&self, scope: &Scope, id: BundleId, bytes: u64) -> u64 {
        self.upload_offset(id, bytes).min(self.known_bytes(scope, id))
    }

    /// The incomplete upload of a scope's namespaces that has this version. A log entry writes one bundle, so versions are unique.
    pub(crate) fn upload_with_version(&self, scope: &Scope, version: Revision) -> Option<BundleId> {
        let holdings = scope
            .namespaces()
            .iter()
            .filter_map(|name| self.holdings(name.as_str()));
        let mut ids = holdings.flat_map(|held| held.bundles.keys().copied());
        ids.find(|id| {
            self.bundle(*id)
                .is_some_and(|bundle| bundle.version == version && !bundle.is_complete())
        })
    }

    /// How many leading bytes of a range the scope can claim. It is `None` if the range is not the scope's next one, or is not stored.
    fn claimable(
        &self,
        scope: &Scope,
        (id, bytes): (BundleId, u64),
        (offset, length): (u64, u64),
    ) -> Option<u64> {
        self.bundle(id).filter(|bundle| bundle.bytes == bytes)?;
        let left = self.upload_offset(id, bytes).saturating_sub(offset);
        let is_next = offset == self.upload_offset_in(scope, id, bytes);
        (is_next && left > 0).then_some(length.min(left))
    }

    /// Finds the first namespace of a scope whose quota has room for a new bundle. An unscoped upload counts once it is deployed.
    ///
    /// # Errors
    /// `Quota`, if none has.
    pub fn payer_of_upload(
        &self,
        scope: &Scope,
        id: BundleId,
        bytes: u64,
    ) -> Result<Option<NamespaceName>, Rejection> {
        let mut refusal = None;
        for name in scope.namespaces() {
            let held = self
                .holdings(name.as_str())
                .and_then(|held| held.bundles.get(&id));
            let fits = self
                .check_blob_quota(name.as_str(), held.map_or(0, |held| held.bytes), bytes)
                .and_then(|()| self.check_share(name.as_str(), Shared::Bundles, held.is_none().into()));
            match fits {
                Ok(()) => return Ok(Some(name.clone())),
                Err(why) => refusal = refusal.or(Some(why)),
            }
        }
        refusal.map_or(Ok(None), Err)
    }

    /// Checks that the rest of a scoped upload takes no room that is reserved for other namespaces. `payer` is that of a new upload.
    pub(crate) fn room_for_upload(
        &self,
        id: BundleId,
        payer: Option<&NamespaceName>,
        rest: u64,
        quota: u64,
    ) -> Result<(), Rejection> {
        let payer = payer.or_else(|| self.uploads.get(&id)?.payer.as_ref());
        payer.map_or(Ok(()), |name| self.room_without_quota(name.as_str(), rest, quota))
    }

    pub(crate) fn claim_part(
        &mut self,
        scope: &Scope,
        (id, bytes): (BundleId, u64),
        (offset, length): (u64, u64),
        seen: Revision,
    ) -> Result<(), Rejection> {
        let current = self.bundle(id).map(|bundle| bundle.version);
        if current != Some(seen) || self.claimable(scope, (id, bytes), (offset, length)) != Some(length) {
            return Err(Rejection::Condition { current });
        }
        self.record_upload(scope, id, offset + length, None);
        if self.bundle_user(id).is_none() {
            self.touch_bundle(id);
        }
        Ok(())
    }

    /// Records that a scope has sent the first `sent` bytes of a bundle.
    pub(crate) fn record_upload(
        &mut self,
        scope: &Scope,
        id: BundleId,
        sent: u64,
        payer: Option<NamespaceName>,
    ) {
        if !scope.is_cluster() {
            let upload = Arc::make_mut(self.uploads.entry(id).or_default());
            upload.senders.retain(|(sender, _)| sender != scope);
            upload.senders.push((scope.clone(), sent));
            if upload.senders.len() > MAX_SENDERS {
                upload.senders.remove(0);
            }
            upload.payer = upload.payer.take().or(payer);
        }
        self.recount_bundle(id);
    }

    /// Ends the charge for an upload, because the bundle now counts for the agents that use it.
    pub(crate) fn settle_upload(&mut self, id: BundleId) {
        if self.uploads.get(&id).is_some_and(|upload| upload.payer.is_some())
            && let Some(upload) = self.uploads.get_mut(&id)
        {
            Arc::make_mut(upload).payer = None;
            self.recount_bundle(id);
        }
    }

    /// Forgets the uploads of a deleted namespace, so that a later one with the same name does not get them.
    pub(super) fn forget_uploads_of(&mut self, name: &NamespaceName) {
        for (id, mut known) in self.uploads.clone() {
            if known.namespaces().any(|one| one == name) {
                let upload = Arc::make_mut(&mut known);
                upload
                    .senders
                    .retain(|(scope, _)| !scope.namespaces().contains(name));
                upload.payer.take_if(|payer| *payer == *name);
                self.uploads.insert(id, known);
            }
        }
    }
}
