//! The secrets that a cluster's managers have in common: its CAs with their keys.
//!
//! The last CA signs, and new tokens are made of its key. Those before it are on their way out: what they have signed
//! still counts. Which ones count is agreed on in the replicated state, by fingerprint; the keys themselves are handed
//! from manager to manager and are in no log. One that is to come is kept apart until the state names it.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, Zeroizing};

use super::{first_ca::FirstCa, trust::pem_of};
use crate::{
    ApiToken, Ca, Fingerprint, JoinToken, SecurityError, Trust, encode_id,
    files::{self, Access},
};

/// The keyring in a directory.
const FILE: &str = "keyring.json";

/// How many that are to come are kept: leaders that fell left some.
const MOST_COMING: usize = 4;

/// How many certificates lead from one CA to the next ones, at most. Longer ways rustls does not follow.
const WAY: usize = 6;

/// How many certificates of earlier CAs are shown beside that, at most: who knows one by its fingerprint looks for it there.
const EARLIER: usize = 12;

/// A CA with its keys, what shows it to those who trust an earlier one, and the [`FirstCa`]: certificates and keys, PEM.
type Entry = String;

/// The stored form of the keyring.
#[derive(Clone, Default, Serialize, Deserialize)]
struct StoredKeyring {
    /// The trusted CAs. The last one signs.
    cas: Vec<Entry>,
    /// The CAs that are not in the replicated state yet.
    coming: Vec<Entry>,
}

impl Drop for StoredKeyring {
    fn drop(&mut self) {
        self.cas.zeroize();
        self.coming.zeroize();
    }
}

/// The keyring. What changes in it is on the disk before it is in use.
pub struct Keyring {
    /// `None` keeps nothing.
    file: Option<PathBuf>,
    kept: Mutex<StoredKeyring>,
    /// The CAs that count.
    cas: ArcSwap<Vec<Arc<Ca>>>,
}

impl Keyring {
    /// Begins a keyring in `dir` with the first CA of a cluster.
    ///
    /// # Errors
    /// `Write`.
    pub fn create(dir: &Path, first: &Ca) -> Result<Arc<Self>, SecurityError> {
        Self::begin(Some(dir), entry(first, &[])).map(Arc::new)
    }

    /// Begins a keyring in `dir` with what another manager has [shared](Self::share).
    ///
    /// # Errors
    /// `Pem` when that is no CA, `Write`.
    pub fn receive(dir: &Path, shared: &str) -> Result<Arc<Self>, SecurityError> {
        Self::begin(Some(dir), shared.to_owned()).map(Arc::new)
    }

    /// One that is kept nowhere.
    ///
    /// # Errors
    /// `Pem` when the CA is not usable.
    pub fn of(first: &Ca) -> Result<Self, SecurityError> {
        Self::begin(None, entry(first, &[]))
    }

    fn begin(dir: Option<&Path>, first: Entry) -> Result<Self, SecurityError> {
        let kept = StoredKeyring {
            cas: vec![first],
            coming: Vec::new(),
        };
        let keyring = Keyring {
            file: dir.map(|dir| dir.join(FILE)),
            cas: ArcSwap::from_pointee(ready(&kept.cas)?),
            kept: Mutex::new(kept),
        };
        if let Some(dir) = dir {
            files::make_dir(dir)?;
            keyring.save(&keyring.lock())?;
        }
        Ok(keyring)
    }

    /// Reads the keyring in `dir`; `None` when there is none.
    ///
    /// # Errors
    /// `Read` or `Content`, naming the file.
    pub fn load(dir: &Path) -> Result<Option<Arc<Self>>, SecurityError> {
        let file = dir.join(FILE);
        if !file.exists() {
            return Ok(None);
        }
        let damaged = |reason: String| SecurityError::Content {
            path: file.clone(),
            reason,
        };
        let kept: StoredKeyring =
            serde_json::from_str(&files::read_secret(&file)?).map_err(|error| damaged(error.to_string()))?;
        let cas = ready(&kept.cas).map_err(|error| damaged(error.to_string()))?;
        if cas.is_empty() {
            return Err(damaged("it contains no CA".into()));
        }
        Ok(Some(Arc::new(Keyring {
            cas: ArcSwap::from_pointee(cas),
            kept: Mutex::new(kept),
            file: Some(file),
        })))
    }

    /// All of it, for a backup.
    pub fn export(&self) -> Zeroizing<String> {
        // Made of strings only, which always can be written as JSON.
        Zeroizing::new(serde_json::to_string(&*self.lock()).unwrap_or_default())
    }

    /// Makes a keyring in `dir` of what was [exported](Self::export).
    ///
    /// # Errors
    /// `Write`; `Content` when that is no keyring.
    pub fn import(dir: &Path, exported: &str) -> Result<(), SecurityError> {
        files::make_dir(dir)?;
        files::write(&dir.join(FILE), exported.as_bytes(), Access::Secret)?;
        Self::load(dir).map(drop)
    }

    /// The CA that signs.
    pub fn ca(&self) -> Arc<Ca> {
        // There is one always: it begins with one, and is never given an empty list.
        Arc::clone(self.cas.load().last().expect("a CA"))
    }

    /// All trusted CAs. The last one signs.
    pub(crate) fn cas(&self) -> Arc<Vec<Arc<Ca>>> {
        self.cas.load_full()
    }

    /// A CA that counts, by its fingerprint.
    pub(crate) fn find(&self, fingerprint: [u8; 32]) -> Option<Arc<Ca>> {
        self.cas
            .load()
            .iter()
            .find(|ca| ca.fingerprint().bytes() == fingerprint)
            .cloned()
    }

    /// Whether who trusts this CA trusts what is signed now: a join token may be older than the CA.
    pub fn leads_from(&self, ca: Fingerprint) -> bool {
        self.ca().chain().any(|shown| Fingerprint::of(shown) == ca)
    }

    /// The certificates of all CAs that count, the last one's is that of the one that signs.
    pub fn trusted(&self) -> Vec<Trust> {
        self.cas.load().iter().map(|ca| ca.trust().clone()).collect()
    }

    /// Makes a CA that may replace the one that signs. Whoever trusts the cluster's first CA, one of the last few, or one that
    /// still counts finds a way to it. Nothing is kept yet.
    ///
    /// # Errors
    /// `Make`.
    pub fn successor(&self) -> Result<(Fingerprint, String), SecurityError> {
        let next = Ca::generate(&encode_id(rand::random())[..6])?;
        let cas = self.cas.load_full();
        let Some((last, earlier)) = cas.split_last() else {
            return Err(SecurityError::pem("a keyring", "it contains no CA"));
        };
        let kept = Zeroizing::new(self.share(last.fingerprint()).unwrap_or_default());
        let first = FirstCa::read(&kept)?.map_or_else(|| last.as_first(), Ok)?;
        let shown = ways_to(next.trust().certificate(), last, earlier, &first)?;
        Ok((next.fingerprint(), entry(&next, &shown) + &first.pem()))
    }

    /// Keeps a CA that was made by [`successor`](Self::successor) here or elsewhere, until the state names it.
    ///
    /// # Errors
    /// `Pem` when it is none, `Write`.
    pub fn keep(&self, coming: &str) -> Result<(), SecurityError> {
        read(coming)?;
        let mut kept = self.lock();
        if kept.cas.iter().chain(&kept.coming).any(|known| known == coming) {
            return Ok(());
        }
        let mut next = kept.clone();
        next.coming.push(coming.to_owned());
        let surplus = next.coming.len().saturating_sub(MOST_COMING);
        next.coming.drain(..surplus);
        self.save(&next)?;
        *kept = next;
        Ok(())
    }

    /// What another manager needs of a CA, also of one that is to come.
    pub fn share(&self, ca: Fingerprint) -> Option<String> {
        let kept = self.lock();
        let mut all = kept.cas.iter().chain(&kept.coming);
        all.find(|known| is_of(known, ca)).cloned()
    }

    /// From here on these CAs count, the last one signs; returns whether anything changed.
    ///
    /// # Errors
    /// `Write`; `Refused` when there is none, or the last one's keys are not here. Then nothing changes.
    pub fn follow(&self, cas: &[Fingerprint]) -> Result<bool, SecurityError> {
        let mut kept = self.lock();
        let known = |ca: &Fingerprint| {
            let mut all = kept.cas.iter().chain(&kept.coming);
            all.find(|known| is_of(known, *ca)).cloned()
        };
        if cas.last().and_then(known).is_none() {
            return Err(SecurityError::Refused(
                "this manager has not received the cluster's CA keys yet".into(),
            ));
        }
        let next: Vec<Entry> = cas.iter().filter_map(known).collect();
        if next == kept.cas {
            return Ok(false);
        }
        // A manager that starts again may be at an earlier state than it was, and so may all others. Later CAs are to come again.
        let later = kept.cas.iter().skip_while(|ca| next.last() != Some(*ca));
        let mut coming: Vec<Entry> = kept.coming.iter().chain(later).cloned().collect();
        coming.retain(|coming| !next.contains(coming));
        let next = StoredKeyring { cas: next, coming };
        let cas = ready(&next.cas)?;
        self.save(&next)?;
        *kept = next;
        self.cas.store(Arc::new(cas));
        Ok(true)
    }

    fn save(&self, kept: &StoredKeyring) -> Result<(), SecurityError> {
        let Some(file) = &self.file else { return Ok(()) };
        let text = serde_json::to_vec(kept).map(Zeroizing::new);
        let text = text.map_err(|error| SecurityError::pem("a keyring", error))?;
        files::write(file, &text, Access::Secret)
    }

    /// What is changed under the lock is replaced as a whole, so a panic leaves nothing half done.
    fn lock(&self) -> MutexGuard<'_, StoredKeyring> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The certificates that lead to the CA `next` from those before it, in the order in which they are shown.
fn ways_to(
    next: &CertificateDer<'_>,
    last: &Ca,
    earlier: &[Arc<Ca>],
    first: &FirstCa,
) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let newest = [last.vouch(next)?, last.trust().certificate().clone()];
    // Both lists begin with the latest CA: `way[n]` is signed by the CA whose certificate is `own[n]`.
    let (mut way, mut own, mut names) = (Vec::new(), Vec::new(), BTreeSet::new());
    for certificate in newest.into_iter().chain(last.chain().cloned()) {
        let (name, is_own) = subject(&certificate)?;
        // The first one for each is by the CA before it.
        if names.insert((name, is_own)) {
            let those = if is_own { &mut own } else { &mut way };
            those.push(certificate);
        }
    }
    way.truncate(WAY);
    own.truncate(EARLIER);
    if !own.iter().take(WAY).any(|ca| ca == first.certificate()) {
        // OpenSSL follows the way to its end and goes on from there. Rustls goes no further, and takes the short cut.
        for ca in own.get(WAY - 1).into_iter().chain([next]) {
            way.push(first.vouch(ca)?);
        }
    }
    if !own.contains(first.certificate()) {
        own.push(first.certificate().clone());
    }
    // For those that still count and are further away.
    for ca in &earlier[..earlier.len().saturating_sub(WAY - 1)] {
        way.push(ca.vouch(next)?);
    }
    // OpenSSL takes the first certificate that fits, and no other if that leads nowhere: a CA's own does.
    way.append(&mut own);
    Ok(way)
}

/// The CAs, each ready to sign: what it makes is believed by those who trust an earlier one.
fn ready(entries: &[Entry]) -> Result<Vec<Arc<Ca>>, SecurityError> {
    let shown = entries.iter().map(|entry| {
        let (ca, between) = read(entry)?;
        Ok(Arc::new(ca.showing(between)))
    });
    shown.collect()
}

fn entry(ca: &Ca, between: &[CertificateDer<'_>]) -> Entry {
    let between: String = between.iter().map(pem_of).collect();
    format!("{}{between}{}", ca.trust().pem(), *ca.keys_pem())
}

/// A CA, and the certificates that lead to it from earlier ones.
fn read(entry: &str) -> Result<(Ca, Vec<CertificateDer<'static>>), SecurityError> {
    let damaged = |reason: &dyn fmt::Display| SecurityError::pem("a CA with its keys", reason);
    let certificates = CertificateDer::pem_slice_iter(entry.as_bytes()).collect::<Result<Vec<_>, _>>();
    let mut certificates = certificates.map_err(|error| damaged(&error))?.into_iter();
    let own = certificates
        .next()
        .ok_or_else(|| damaged(&"there is no certificate"))?;
    Ok((
        Ca::from_parts(Trust::from_der(own)?, entry)?,
        certificates.collect(),
    ))
}

/// The name of the CA that a certificate is for, and whether that one has signed it itself.
fn subject(certificate: &CertificateDer<'_>) -> Result<(Vec<u8>, bool), SecurityError> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    let (_, parsed) = parsed.map_err(|error| SecurityError::pem("a CA certificate", error))?;
    let name = parsed.subject().as_raw();
    Ok((name.to_vec(), name == parsed.issuer().as_raw()))
}

fn is_of(entry: &str, ca: Fingerprint) -> bool {
    let own = CertificateDer::from_pem_slice(entry.as_bytes());
    own.is_ok_and(|own| Fingerprint::of(&own) == ca)
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Keyring").field(&self.trusted()).finish()
    }
}

/// Makes tokens for somebody. Only a hash of a token is kept, so the secret has to be the same each time: whoever repeats
/// a request, through any manager, is told the token that the first one has made.
pub struct TokenMaker {
    /// As they were when it began.
    cas: Vec<Arc<Ca>>,
    /// Known to who asks, and to no manager before it does.
    by: [u8; 32],
}

impl TokenMaker {
    /// Makes tokens for the holder of this one.
    pub fn new(keyring: &Keyring, holder: &ApiToken) -> Self {
        TokenMaker {
            cas: Vec::clone(&keyring.cas.load()),
            by: holder.proof(),
        }
    }

    /// The API token that this holder makes under this id now.
    pub fn api_token(&self, id: u64) -> ApiToken {
        self.api_token_by(self.last(), id)
    }

    /// The API token with this id and hash, where it was made for the same holder and its key is still here.
    pub fn earlier_api_token(&self, id: u64, hash: &[u8; 32]) -> Option<ApiToken> {
        let mut made = self.cas.iter().map(|ca| self.api_token_by(ca, id));
        made.find(|token| token.hash() == *hash)
    }

    /// The join token that this holder makes under this id now. It names the CA that signs.
    pub fn join_token(&self, id: u64) -> JoinToken {
        self.join_token_by(self.last(), id)
    }

    /// As [`earlier_api_token`](Self::earlier_api_token).
    pub fn earlier_join_token(&self, id: u64, hash: &[u8; 32]) -> Option<JoinToken> {
        let mut made = self.cas.iter().map(|ca| self.join_token_by(ca, id));
        made.find(|token| token.hash() == *hash)
    }

    fn api_token_by(&self, ca: &Ca, id: u64) -> ApiToken {
        ApiToken::from_secret(id, ca.token_secret("api token", &self.by, id))
    }

    fn join_token_by(&self, ca: &Ca, id: u64) -> JoinToken {
        let secret = ca.token_secret("join token", &self.by, id);
        JoinToken::from_secret(id, secret, ca.fingerprint())
    }

    fn last(&self) -> &Ca {
        // As for a keyring.
        self.cas.last().expect("a CA")
    }
}
