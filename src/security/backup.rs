//! The file that a cluster is saved in: its keys, its state and its blobs, sealed with [age](https://age-encryption.org/v1).
//!
//! ```text
//! MAGIC | Manifest | Keys | State … | (Blob | Bytes …) … | Missing … | End    each a frame of `wire`
//! ```
//!
//! A manager sends this as it is, inside TLS, and the command line seals it. Age finds any byte that was changed afterwards. `End`,
//! and the hash of each blob, show that nothing was lost before.

#![expect(
    deprecated,
    reason = "existing backups and configurations have X25519 keys, which every release of `age` reads"
)]

use std::{
    fs::File,
    io::{self, BufReader, Read, Write},
    iter,
    path::Path,
};

use age::{
    DecryptError, Decryptor, Encryptor, Identity, scrypt, secrecy::SecretString, stream::StreamWriter, x25519,
};
use bytes::{Buf, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::{
    model::{Blob, ManagerId, PeerInfo, Revision, Timestamp, digest::Digest, named::named, text::sanitize},
    wire::{self, WireError},
};

/// Generates an age identity. Returns it, and its recipient.
pub fn generate_identity() -> (String, String) {
    use age::secrecy::ExposeSecret;
    let identity = x25519::Identity::generate();
    let secret = identity.to_string().expose_secret().to_owned();
    (secret, identity.to_public().to_string())
}

/// What a backup begins with.
pub const MAGIC: &[u8] = b"quorate backup 1\n";

/// The largest piece, in bytes.
const MAX_PIECE_BYTES: usize = 4 << 20;

/// The base-2 logarithm of scrypt's cost, as age's own program has it: 256 MiB, and a second or so.
const WORK_FACTOR: u8 = 18;

/// What a backup is of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Manifest {
    /// The cluster's id.
    pub cluster_id: String,
    /// All changes up to this one are in it.
    pub revision: Revision,
    /// When it was made.
    pub saved_at: Timestamp,
    /// The release of the manager that made it.
    pub release: String,
    /// The managers that there were.
    pub managers: Vec<(ManagerId, PeerInfo)>,
    /// How many agents it has.
    pub agents: usize,
    /// How many containers.
    pub containers: usize,
    /// How many blobs.
    pub blobs: usize,
    /// Their bytes together.
    pub blob_bytes: u64,
    /// The blobs among them that the managers had lost. This is filled in while the backup is read.
    #[serde(default)]
    pub missing: Vec<MissingBlob>,
}

named!(Manifest, omit & ["missing"]);

/// The most missing blobs that are listed in warnings.
const MAX_WARNINGS: usize = 20;

impl Manifest {
    /// Lines that warn of the missing blobs.
    pub fn warnings(&self) -> Vec<String> {
        let owners = self
            .missing
            .iter()
            .take(MAX_WARNINGS)
            .map(|blob| sanitize(&blob.owner, 400));
        let more = self.missing.len().saturating_sub(MAX_WARNINGS);
        let more = (more > 0).then(|| format!("{more} more blobs (`snapshot inspect -o json` lists all)"));
        let warning = |what| {
            format!("warning: the backup does not contain {what}: no reachable manager had an intact copy")
        };
        owners.chain(more).map(warning).collect()
    }
}

/// A blob that is not in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingBlob {
    /// Its SHA-256, in hexadecimal.
    pub sha256: String,
    /// A description of a checkpoint or message that needs it.
    pub owner: String,
}

/// A part of a backup. Variants are only added.
#[derive(Serialize, Deserialize)]
pub enum Piece {
    /// The first one.
    Manifest(Manifest),
    /// The keyring.
    Keys(String),
    /// The next bytes of the state, in the form of a snapshot.
    State(Bytes),
    /// A blob, whose bytes follow.
    Blob(Blob),
    /// The next bytes of that blob.
    Bytes(Bytes),
    /// The last piece.
    End,
    /// The manager could not go on, for this reason.
    Failed(String),
    /// Takes the place of a blob that the managers have lost.
    Missing(MissingBlob),
}

impl Piece {
    /// As it stands in a backup.
    ///
    /// # Errors
    /// When it is too large.
    pub fn encode(&self) -> Result<Bytes, WireError> {
        let mut out = BytesMut::new();
        wire::encode(self, &mut out, MAX_PIECE_BYTES).map(|()| out.freeze())
    }
}

/// Why a backup can't be made or used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// It is something else.
    #[error("the data is not a Quorate backup, or was written by a newer version")]
    Foreign,
    /// The key does not open it.
    #[error("the backup was encrypted with another passphrase or for another key")]
    WrongKey,
    /// The text of a key.
    #[error("{0}")]
    Key(&'static str),
    /// Something is missing or changed.
    #[error("the backup is truncated or damaged")]
    Damaged,
    /// The manager said so.
    #[error("the manager could not finish the backup: {0}")]
    Failed(String),
    /// A file.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Takes the bytes of a backup as they come, and checks that they are one.
#[derive(Default)]
pub struct Check {
    buffer: BytesMut,
    begun: bool,
    manifest: Option<Manifest>,
    /// The blob whose bytes come, and what has come of them.
    blob: Option<(Blob, Digest)>,
    blobs: usize,
    ended: bool,
}

impl Check {
    /// What the backup is of, once that has come.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()
    }

    /// Takes the next bytes, and hands each piece on that is whole by them.
    ///
    /// # Errors
    /// What is wrong with them, or what `each` says.
    pub fn take(
        &mut self,
        bytes: &[u8],
        each: &mut impl FnMut(Piece) -> io::Result<()>,
    ) -> Result<(), BackupError> {
        self.buffer.extend_from_slice(bytes);
        if !self.begun && self.buffer.len() >= MAGIC.len() {
            self.begun = self.buffer.split_to(MAGIC.len()) == MAGIC;
            self.begun.then_some(()).ok_or(BackupError::Foreign)?;
        }
        while let Some(header) = self.buffer.first_chunk().filter(|_| self.begun) {
            let size = u32::from_be_bytes(*header) as usize;
            (size <= MAX_PIECE_BYTES)
                .then_some(())
                .ok_or(BackupError::Damaged)?;
            let Some(body) = self.buffer.get(wire::HEADER..wire::HEADER + size) else {
                break;
            };
            let piece = wire::decode(body).map_err(|_| BackupError::Damaged)?;
            self.buffer.advance(wire::HEADER + size);
            self.follow(&piece)?;
            each(piece)?;
        }
        Ok(())
    }

    fn follow(&mut self, piece: &Piece) -> Result<(), BackupError> {
        let fits = match (piece, &mut self.blob) {
            (Piece::Failed(why), _) => return Err(BackupError::Failed(sanitize(why, 400))),
            _ if self.ended => false,
            (Piece::Manifest(manifest), _) => self.manifest.replace(manifest.clone()).is_none(),
            (Piece::Bytes(bytes), Some((_, digest))) => {
                digest.update(bytes);
                true
            }
            (Piece::Bytes(_), None) => false,
            (_, blob) => {
                let was_whole = blob.take().is_none_or(|(blob, digest)| digest.finish() == blob);
                if let Piece::Blob(next) = piece {
                    (*blob, self.blobs) = (Some((*next, Digest::default())), self.blobs + 1);
                }
                if let (Piece::Missing(missing), Some(manifest)) = (piece, &mut self.manifest) {
                    manifest.missing.push(missing.clone());
                    self.blobs += 1;
                }
                self.ended = matches!(piece, Piece::End);
                was_whole && self.manifest.is_some()
            }
        };
        fits.then_some(()).ok_or(BackupError::Damaged)
    }

    /// Says what the backup is of, if all of it has come.
    ///
    /// # Errors
    /// `Damaged`.
    pub fn finish(self) -> Result<Manifest, BackupError> {
        let is_whole =
            |manifest: &Manifest| self.ended && self.buffer.is_empty() && manifest.blobs == self.blobs;
        self.manifest.filter(is_whole).ok_or(BackupError::Damaged)
    }
}

/// Whom a backup is sealed for.
pub struct Seal(Encryptor);

impl Seal {
    /// For whoever knows a passphrase.
    pub fn with_passphrase(passphrase: &str) -> Result<Self, BackupError> {
        let mut recipient = scrypt::Recipient::new(secret(passphrase)?);
        recipient.set_work_factor(WORK_FACTOR);
        Self::of(iter::once(&recipient as _))
    }

    /// For whoever has the secret key of one of these public keys, such as `age1…`.
    pub fn for_recipients(keys: &[String]) -> Result<Self, BackupError> {
        let keys: Result<Vec<x25519::Recipient>, _> = keys.iter().map(|key| key.parse()).collect();
        let keys = keys.map_err(|_| {
            BackupError::Key("a recipient must be an age public key, which starts with `age1`")
        })?;
        Self::of(keys.iter().map(|key| key as _))
    }

    fn of<'a>(recipients: impl Iterator<Item = &'a dyn age::Recipient>) -> Result<Self, BackupError> {
        let made = Encryptor::with_recipients(recipients);
        made.map(Self)
            .map_err(|_| BackupError::Key("there is no recipient to encrypt the backup for"))
    }

    /// What seals all that is written to it. It has to be finished. Blocks.
    ///
    /// # Errors
    /// Those of `file`.
    pub fn around<W: Write>(self, file: W) -> io::Result<StreamWriter<W>> {
        self.0.wrap_output(file)
    }
}

fn secret(passphrase: &str) -> Result<SecretString, BackupError> {
    let passphrase = passphrase.trim_end_matches(['\r', '\n']);
    let given = (!passphrase.is_empty()).then(|| passphrase.to_owned().into());
    given.ok_or(BackupError::Key("the passphrase is empty"))
}

/// What opens a backup.
pub struct Key(Vec<Box<dyn Identity>>);

impl Key {
    /// A passphrase. A line end behind it does not count.
    ///
    /// # Errors
    /// `Key` when it is empty.
    pub fn passphrase(passphrase: &str) -> Result<Self, BackupError> {
        let mut identity = scrypt::Identity::new(secret(passphrase)?);
        // Age's own bound goes by how fast this machine is just now.
        identity.set_max_work_factor(WORK_FACTOR + 2);
        Ok(Self(vec![Box::new(identity)]))
    }

    /// The secret keys in a file as `age-keygen` writes it.
    ///
    /// # Errors
    /// `Key` when it has none.
    pub fn identities(text: &str) -> Result<Self, BackupError> {
        let keys = text
            .lines()
            .filter_map(|line| line.trim().parse::<x25519::Identity>().ok());
        let keys: Vec<_> = keys.map(|key| Box::new(key) as _).collect();
        let none = BackupError::Key(
            "the identity file contains no age secret key, which starts with `AGE-SECRET-KEY-1`",
        );
        (!keys.is_empty()).then_some(Self(keys)).ok_or(none)
    }

    /// Reads a sealed backup to its end, and hands each piece on. Only then is it known that they were all. Blocks.
    ///
    /// # Errors
    /// [`BackupError`], also with what `each` says.
    pub fn read(
        &self,
        path: &Path,
        each: impl FnMut(Piece) -> io::Result<()>,
    ) -> Result<Manifest, BackupError> {
        self.read_file(File::open(path)?, each)
    }

    /// Like [`Self::read`], for a file that is open at its start.
    pub fn read_file(
        &self,
        file: File,
        mut each: impl FnMut(Piece) -> io::Result<()>,
    ) -> Result<Manifest, BackupError> {
        let opened = Decryptor::new_buffered(BufReader::new(file));
        let opened = opened.and_then(|sealed| sealed.decrypt(self.0.iter().map(Box::as_ref)));
        let mut plain = opened.map_err(|error| match error {
            DecryptError::NoMatchingKeys | DecryptError::DecryptionFailed => BackupError::WrongKey,
            DecryptError::InvalidHeader | DecryptError::UnknownFormat => BackupError::Foreign,
            _ => BackupError::Damaged,
        })?;
        let (mut check, mut part) = (Check::default(), vec![0; 64 << 10]);
        while let read @ 1.. = plain.read(&mut part).map_err(|_| BackupError::Damaged)? {
            check.take(&part[..read], &mut each)?;
        }
        check.finish()
    }
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;

    use super::*;
    use crate::model::digest;

    fn backup(bytes: &'static [u8]) -> Vec<u8> {
        let manifest = Manifest {
            cluster_id: "c".into(),
            revision: 7,
            saved_at: Timestamp(1),
            release: "1".into(),
            managers: Vec::new(),
            agents: 0,
            containers: 0,
            blobs: 1,
            blob_bytes: 5,
            missing: Vec::new(),
        };
        let pieces = [
            Piece::Manifest(manifest),
            Piece::Keys("keys".into()),
            Piece::State("state".into()),
            Piece::Blob(digest::of(&b"bytes"[..]).unwrap()),
            Piece::Bytes(bytes.into()),
            Piece::End,
        ];
        let pieces = pieces.iter().flat_map(|piece| piece.encode().unwrap());
        MAGIC.iter().copied().chain(pieces).collect()
    }

    fn checked(bytes: &[u8]) -> Result<Manifest, BackupError> {
        let mut check = Check::default();
        bytes
            .chunks(3)
            .try_for_each(|part| check.take(part, &mut |_| Ok(())))?;
        check.finish()
    }

    #[test]
    fn no_part_of_a_backup_passes_for_the_whole() {
        let whole = backup(b"bytes");
        assert_eq!(checked(&whole).unwrap().revision, 7);
        assert!((0..whole.len()).all(|length| checked(&whole[..length]).is_err()));
        assert!(matches!(checked(&backup(b"other")), Err(BackupError::Damaged)));
        assert!(matches!(
            checked(&[&whole[..], &[0]].concat()),
            Err(BackupError::Damaged)
        ));
        assert!(matches!(checked(&whole[1..]), Err(BackupError::Foreign)));
    }

    #[test]
    fn a_backup_is_opened_by_its_recipient_alone_and_only_as_it_was_sealed() {
        let (ours, theirs) = (x25519::Identity::generate(), x25519::Identity::generate());
        let seal = Seal::for_recipients(&[ours.to_public().to_string()]).unwrap();
        let mut sealing = seal.around(Vec::new()).unwrap();
        sealing.write_all(&backup(b"bytes")).unwrap();
        let (mut sealed, file) = (sealing.finish().unwrap(), tempfile::NamedTempFile::new().unwrap());
        let read = |key: &x25519::Identity, bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            let text = format!("# a comment\n{}\n", key.to_string().expose_secret());
            Key::identities(&text).unwrap().read(file.path(), |_| Ok(()))
        };
        assert_eq!(read(&ours, &sealed).unwrap().blobs, 1);
        assert!(matches!(read(&theirs, &sealed), Err(BackupError::WrongKey)));
        assert!(matches!(
            read(&ours, &sealed[..sealed.len() - 1]),
            Err(BackupError::Damaged)
        ));
        *sealed.last_mut().unwrap() ^= 1;
        assert!(matches!(read(&ours, &sealed), Err(BackupError::Damaged)));
    }
}
