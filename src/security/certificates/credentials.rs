//! What a manager shows and whom it trusts. Both may change while it runs: each new connection goes by what holds then,
//! and the others stay.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::client::{ResolvesClientCert, VerifierBuilderError, WebPkiServerVerifier};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{Error, RootCertStore, SignatureScheme};

use crate::{Leaf, SecurityError, Trust, tls::provider};

/// A manager's certificate, and the CAs that it trusts.
pub struct Credentials {
    shown: ArcSwap<Shown>,
    trusted: ArcSwap<Trusted>,
}

struct Shown {
    leaf: Leaf,
    certified: Arc<CertifiedKey>,
}

/// Whose word counts for whom.
pub(crate) struct Trusted {
    /// Runners that come: that of each of the CAs.
    pub runners: Arc<dyn ClientCertVerifier>,
    /// Managers that come and are not known by their keys yet: that of the last CA alone. The key of an earlier one may be in
    /// other hands, which is why it was replaced.
    pub managers: Arc<dyn ClientCertVerifier>,
    /// The same of managers that are dialled.
    pub dialled: Arc<WebPkiServerVerifier>,
}

impl Credentials {
    /// Shows a leaf, and trusts these CAs, the last of which signs.
    ///
    /// # Errors
    /// `Tls` when there is no CA; `Pem` when the leaf is not usable.
    pub fn new(leaf: Leaf, cas: &[Trust]) -> Result<Arc<Self>, SecurityError> {
        Ok(Arc::new(Self {
            shown: ArcSwap::from_pointee(Shown::new(leaf)?),
            trusted: ArcSwap::from_pointee(Trusted::new(cas)?),
        }))
    }

    /// Shows another leaf from here on.
    ///
    /// # Errors
    /// `Pem` when it is not usable; then the one before stays.
    pub fn show(&self, leaf: Leaf) -> Result<(), SecurityError> {
        self.shown.store(Arc::new(Shown::new(leaf)?));
        Ok(())
    }

    /// Trusts these CAs from here on, and no others.
    ///
    /// # Errors
    /// `Tls` when there is none; then those before stay.
    pub fn trust(&self, cas: &[Trust]) -> Result<(), SecurityError> {
        self.trusted.store(Arc::new(Trusted::new(cas)?));
        Ok(())
    }

    /// Looks at the leaf that is shown now.
    pub fn with_leaf<T>(&self, look: impl FnOnce(&Leaf) -> T) -> T {
        look(&self.shown.load().leaf)
    }

    pub(crate) fn trusted(&self) -> Arc<Trusted> {
        self.trusted.load_full()
    }
}

impl Shown {
    fn new(leaf: Leaf) -> Result<Self, SecurityError> {
        let certified = Arc::new(leaf.certified()?);
        Ok(Self { leaf, certified })
    }
}

impl Trusted {
    fn new(cas: &[Trust]) -> Result<Self, SecurityError> {
        let refused = |error: VerifierBuilderError| SecurityError::Tls(Error::General(error.to_string()));
        let clients = |cas: &[Trust]| {
            let builder = WebPkiClientVerifier::builder_with_provider(roots(cas)?, provider());
            builder.build().map_err(refused)
        };
        let last = &cas[cas.len().saturating_sub(1)..];
        let dialled = WebPkiServerVerifier::builder_with_provider(roots(last)?, provider());
        Ok(Self {
            runners: clients(cas)?,
            managers: clients(last)?,
            dialled: dialled.build().map_err(refused)?,
        })
    }
}

fn roots(cas: &[Trust]) -> Result<Arc<RootCertStore>, SecurityError> {
    let mut roots = RootCertStore::empty();
    for ca in cas {
        roots.add(ca.certificate().clone())?;
    }
    Ok(Arc::new(roots))
}

impl ResolvesServerCert for Credentials {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.shown.load().certified))
    }
}

impl ResolvesClientCert for Credentials {
    // Whoever asks may know this manager by its key, whichever CA has signed it.
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.shown.load().certified))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.with_leaf(|leaf| f.debug_tuple("Credentials").field(leaf).finish())
    }
}
