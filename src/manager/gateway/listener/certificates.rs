//! Chooses the certificate of a TLS connection by the name that the client asks for (SNI).

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::SystemTime,
};

use rustls::{
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use crate::{
    consensus::Consensus,
    gateway::limits::lock,
    model::{IssuedCertificate, error_chain},
    security::{Keyring, certified_key},
    state::State,
};

/// Presents a host's certificate from the ACME server while it is valid, and the fallback otherwise.
pub(super) struct Certificates {
    consensus: Consensus,
    keyring: Arc<Keyring>,
    fallback: Arc<dyn ResolvesServerCert>,
    uses_acme: AtomicBool,
    /// The certificates whose keys have been unsealed, by host.
    loaded: Mutex<HashMap<String, Loaded>>,
}

/// A stored certificate, and the same with its unsealed key.
type Loaded = (Arc<IssuedCertificate>, Arc<CertifiedKey>);

impl Certificates {
    pub fn new(consensus: Consensus, keyring: Arc<Keyring>, fallback: Arc<dyn ResolvesServerCert>) -> Self {
        Self {
            consensus,
            keyring,
            fallback,
            uses_acme: AtomicBool::new(false),
            loaded: Mutex::default(),
        }
    }

    pub fn use_acme(&self, is_used: bool) {
        self.uses_acme.store(is_used, Ordering::Relaxed);
    }

    /// rustls passes the name in lower case.
    fn of_host(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        let state = self.consensus.objects();
        let issued = state.certificate(host)?.valid(SystemTime::now().into())?;
        let mut loaded = lock(&self.loaded);
        if !loaded
            .get(host)
            .is_some_and(|(known, _)| Arc::ptr_eq(known, issued))
        {
            match self.load(&state, issued) {
                Ok(key) => {
                    loaded.retain(|host, _| state.certificate(host).is_some());
                    loaded.insert(host.to_owned(), (issued.clone(), Arc::new(key)));
                }
                // Just after a rotation of the CA, the key that unseals it may not be here. The previous certificate stays.
                Err(why) => tracing::warn!(host, why, "cannot use the latest certificate of a host"),
            }
        }
        loaded.get(host).map(|(_, key)| key.clone())
    }

    fn load(&self, state: &State, issued: &IssuedCertificate) -> Result<CertifiedKey, String> {
        let secret = state
            .system_secret(&issued.key)
            .ok_or("its private key is missing")?;
        let key = self.keyring.unseal(&secret.name, &secret.sealed);
        key.and_then(|key| certified_key(&issued.chain, &String::from_utf8_lossy(&key)))
            .map_err(|error| error_chain(&error))
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let host = hello
            .server_name()
            .filter(|_| self.uses_acme.load(Ordering::Relaxed));
        let issued = host.and_then(|host| self.of_host(host));
        issued.or_else(|| self.fallback.resolve(hello))
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").finish_non_exhaustive()
    }
}
