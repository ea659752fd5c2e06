//! A server certificate from the operator's files, which can be replaced while the server runs.

use std::{fs, path::PathBuf, sync::Arc};

use arc_swap::ArcSwap;
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use zeroize::Zeroizing;

use super::provider;
use crate::SecurityError;

/// A certificate chain and its key, and the PEM files that they were read from.
#[derive(Debug)]
pub struct CertificateFiles {
    paths: [PathBuf; 2],
    current: ArcSwap<CertifiedKey>,
}

impl CertificateFiles {
    /// Reads both files. Blocks.
    pub fn load(certificate: PathBuf, key: PathBuf) -> Result<Arc<Self>, SecurityError> {
        let paths = [certificate, key];
        let current = ArcSwap::from_pointee(read(&paths)?);
        Ok(Arc::new(Self { paths, current }))
    }

    /// Reads the files again, and returns whether the certificate has changed. After an error the previous one stays. Blocks.
    pub fn reload(&self) -> Result<bool, SecurityError> {
        let new = Arc::new(read(&self.paths)?);
        Ok(self.current.swap(new.clone()).cert != new.cert)
    }
}

impl ResolvesServerCert for CertificateFiles {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current.load_full())
    }
}

fn read([certificate, key]: &[PathBuf; 2]) -> Result<CertifiedKey, SecurityError> {
    let unusable =
        |path: &PathBuf, why: String| SecurityError::Refused(format!("cannot use {}: {why}", path.display()));
    let bytes = |path| {
        fs::read(path)
            .map(Zeroizing::new)
            .map_err(|error| unusable(path, error.to_string()))
    };
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes(certificate)?).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    let chain = chain.ok_or_else(|| unusable(certificate, "it has no valid certificate in PEM".into()))?;
    let private = PrivateKeyDer::from_pem_slice(&bytes(key)?);
    let private = private.map_err(|_| unusable(key, "it has no unencrypted private key in PEM".into()))?;
    CertifiedKey::from_der(chain, private, &provider()).map_err(|error| {
        unusable(
            key,
            format!("it does not fit {} ({error})", certificate.display()),
        )
    })
}
