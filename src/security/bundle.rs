//! What a new cluster starts from: its CA and the first tokens, made once.
//!
//! Every manager that bootstraps it needs the CA, and of the tokens only by what to know them. Their secrets are for whoever
//! runs the cluster, and had better not lie on a manager's disk.

use std::path::Path;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::files::{self, Access};
use super::{ApiToken, CA_CERT_FILE, CA_KEY_FILE, Ca, JoinToken, SecurityError, encode_id};

/// The first API token, with the role `admin`.
pub const ADMIN_TOKEN_FILE: &str = "admin.token";
/// The first join token, for runners.
pub const JOIN_TOKEN_FILE: &str = "join.token";
/// By what managers know both.
const TOKENS_FILE: &str = "tokens.json";

/// A token without its secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownToken {
    /// The public half.
    pub id: u64,
    /// SHA-256 of the secret.
    pub hash: [u8; 32],
}

#[derive(Serialize, Deserialize)]
struct KnownTokens {
    admin: KnownToken,
    join: KnownToken,
}

/// What a manager needs of a bundle.
#[derive(Debug)]
pub struct Founding {
    /// The CA, with its keys.
    pub ca: Ca,
    /// The first API token.
    pub admin: KnownToken,
    /// The first join token.
    pub join: KnownToken,
}

impl Founding {
    /// Reads it in `dir`; the tokens themselves need not be there.
    ///
    /// # Errors
    /// As [`Bundle::load`].
    pub fn load(dir: &Path) -> Result<Self, SecurityError> {
        all_there(dir, &[CA_CERT_FILE, CA_KEY_FILE, TOKENS_FILE])?;
        let path = dir.join(TOKENS_FILE);
        let known = serde_json::from_str(&files::read(&path)?);
        let KnownTokens { admin, join } = known.map_err(|error| SecurityError::Content {
            path,
            reason: error.to_string(),
        })?;
        Ok(Founding {
            ca: Ca::load(dir)?,
            admin,
            join,
        })
    }
}

/// A CA, an admin token and a runners' join token.
#[derive(Debug)]
pub struct Bundle {
    pub ca: Ca,
    pub admin: ApiToken,
    pub join: JoinToken,
}

impl Bundle {
    /// Makes a bundle in `dir`, which is made if need be. The certificate is written last, so a
    /// bundle with `ca.pem` is whole.
    ///
    /// # Errors
    /// `Exists` when any of the files is there, before any is written; `Make`, `Write`.
    pub fn create(dir: &Path) -> Result<Self, SecurityError> {
        let files = [
            CA_CERT_FILE,
            CA_KEY_FILE,
            ADMIN_TOKEN_FILE,
            JOIN_TOKEN_FILE,
            TOKENS_FILE,
        ];
        for file in files {
            let path = dir.join(file);
            if path.symlink_metadata().is_ok() {
                return Err(SecurityError::Exists(path));
            }
        }
        let no_token = |error| SecurityError::Pem {
            what: "a new token",
            reason: format!("{error}"),
        };
        let ca = Ca::generate(&encode_id(rand::random())[..6])?;
        let admin = ApiToken::generate().map_err(no_token)?;
        let join = JoinToken::generate(ca.fingerprint()).map_err(no_token)?;
        files::make_dir(dir)?;
        write_tokens(dir, &admin, &join)?;
        let known = KnownTokens {
            admin: admin.known(),
            join: join.known(),
        };
        let known = serde_json::to_vec(&known).map_err(|error| SecurityError::pem("a new token", error))?;
        files::write(&dir.join(TOKENS_FILE), &known, Access::Secret)?;
        ca.save(dir)?;
        Ok(Bundle { ca, admin, join })
    }

    /// Reads the bundle in `dir`.
    ///
    /// # Errors
    /// `Missing` names the file and how a bundle is made; `Content` when a file is damaged, or the
    /// join token is for another CA.
    pub fn load(dir: &Path) -> Result<Self, SecurityError> {
        all_there(
            dir,
            &[CA_CERT_FILE, CA_KEY_FILE, ADMIN_TOKEN_FILE, JOIN_TOKEN_FILE],
        )?;
        let ca = Ca::load(dir)?;
        let (admin, join) = read_tokens(dir)?;
        let bundle = Bundle { ca, admin, join };
        if bundle.join.ca() != bundle.ca.fingerprint() {
            return Err(SecurityError::Content {
                path: dir.join(JOIN_TOKEN_FILE),
                reason: format!(
                    "the token is for a different CA than the {CA_CERT_FILE} in the same directory"
                ),
            });
        }
        Ok(bundle)
    }
}

/// Writes the first tokens of a cluster to files in `dir` that only their owner may read.
///
/// # Errors
/// `Write`.
pub fn write_tokens(dir: &Path, admin: &ApiToken, join: &JoinToken) -> Result<(), SecurityError> {
    let write = |file: &str, token: String| {
        let text = Zeroizing::new(token + "\n");
        files::write(&dir.join(file), text.as_bytes(), Access::Secret)
    };
    write(ADMIN_TOKEN_FILE, admin.to_string())?;
    write(JOIN_TOKEN_FILE, join.to_string())
}

/// Reads what [`write_tokens`] has written.
///
/// # Errors
/// `Read`, `Content`.
pub fn read_tokens(dir: &Path) -> Result<(ApiToken, JoinToken), SecurityError> {
    Ok((
        token(&dir.join(ADMIN_TOKEN_FILE))?,
        token(&dir.join(JOIN_TOKEN_FILE))?,
    ))
}

fn all_there(dir: &Path, files: &[&str]) -> Result<(), SecurityError> {
    match files
        .iter()
        .map(|file| dir.join(file))
        .find(|path| !path.exists())
    {
        Some(path) => Err(SecurityError::Missing {
            path,
            dir: dir.to_owned(),
        }),
        None => Ok(()),
    }
}

fn token<T: FromStr<Err = super::TokenError>>(path: &Path) -> Result<T, SecurityError> {
    files::read_secret(path)?
        .parse()
        .map_err(|error: super::TokenError| SecurityError::Content {
            path: path.to_owned(),
            reason: error.to_string(),
        })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_bundle_reads_back_and_is_for_its_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("a/b");
        let made = Bundle::create(&dir).unwrap();
        let read = Bundle::load(&dir).unwrap();
        assert_eq!(read.ca.fingerprint(), made.ca.fingerprint());
        assert_eq!(read.admin.to_string(), made.admin.to_string());
        assert_eq!(read.join.to_string(), made.join.to_string());
        let mode = |name: &str| fs::metadata(dir.join(name)).unwrap().permissions().mode() & 0o777;
        assert_eq!(
            [CA_KEY_FILE, ADMIN_TOKEN_FILE, JOIN_TOKEN_FILE, CA_CERT_FILE].map(mode),
            [0o600, 0o600, 0o600, 0o644]
        );
        assert_eq!(mode("."), 0o700);
    }

    #[test]
    fn managers_need_no_token_s_secret() {
        let dir = tempfile::tempdir().unwrap();
        let Bundle { ca, admin, join } = Bundle::create(dir.path()).unwrap();
        for file in [ADMIN_TOKEN_FILE, JOIN_TOKEN_FILE] {
            fs::remove_file(dir.path().join(file)).unwrap();
        }
        let founding = Founding::load(dir.path()).unwrap();
        assert_eq!(founding.ca.fingerprint(), ca.fingerprint());
        assert!(admin.verify(&founding.admin.hash) && join.verify(&founding.join.hash));
        assert_eq!((founding.admin.id, founding.join.id), (admin.id(), join.id()));
        fs::remove_file(dir.path().join(TOKENS_FILE)).unwrap();
        let error = Founding::load(dir.path()).unwrap_err().to_string();
        assert!(error.contains(TOKENS_FILE), "{error}");
    }

    #[test]
    fn nothing_is_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(JOIN_TOKEN_FILE), "mine").unwrap();
        let error = Bundle::create(dir.path()).unwrap_err();
        assert!(
            matches!(&error, SecurityError::Exists(path) if path.ends_with(JOIN_TOKEN_FILE)),
            "{error}"
        );
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_missing_file_is_named_with_the_way_out() {
        for file in [CA_CERT_FILE, CA_KEY_FILE, ADMIN_TOKEN_FILE, JOIN_TOKEN_FILE] {
            let dir = tempfile::tempdir().unwrap();
            Bundle::create(dir.path()).unwrap();
            fs::remove_file(dir.path().join(file)).unwrap();
            let error = Bundle::load(dir.path()).unwrap_err().to_string();
            let way_out = format!("quorate cluster init --out {}", dir.path().display());
            assert!(error.contains(file) && error.contains(&way_out), "{error}");
        }
    }

    #[test]
    fn mixed_up_files_are_refused() {
        let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for file in [JOIN_TOKEN_FILE, CA_KEY_FILE] {
            for dir in [&one, &two] {
                let _ = fs::remove_dir_all(dir.path());
                Bundle::create(dir.path()).unwrap();
            }
            fs::copy(two.path().join(file), one.path().join(file)).unwrap();
            let error = Bundle::load(one.path()).unwrap_err().to_string();
            assert!(error.contains(file), "{error}");
        }
        let _ = fs::remove_dir_all(one.path());
        let bundle = Bundle::create(one.path()).unwrap();
        let cut = &bundle.admin.to_string()[..30];
        fs::write(one.path().join(ADMIN_TOKEN_FILE), cut).unwrap();
        let error = Bundle::load(one.path()).unwrap_err().to_string();
        assert!(
            error.contains(ADMIN_TOKEN_FILE) && !error.contains(&cut[18..]),
            "{error}"
        );
    }
}
