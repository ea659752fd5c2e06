//! Saved logins, in `~/.config/quorate/contexts.toml`, which only its owner can read.
//!
//! A context has a cluster's managers, its CA certificate and a token. Earlier releases reject a file with unknown fields, so the
//! details of single sign-on are in `sign-ins.toml` beside it. A context also works without them.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{
    model::{Name, NamespaceName, Timestamp, text::read_text},
    security::files::{self, Access},
    terminal::error::CliError,
};

const SIGN_INS_FILE: &str = "sign-ins.toml";

/// The saved logins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contexts {
    /// The context that commands use by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<Name>,
    #[serde(default)]
    pub contexts: BTreeMap<Name, Login>,
}

/// A cluster, and the user's token for it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Login {
    /// The managers.
    pub endpoints: Vec<String>,
    /// The API token.
    pub token: String,
    /// The cluster's CA certificate, PEM; none for managers without TLS on this machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The cluster's own id: none before it is founded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Set if the token comes from single sign-on.
    #[serde(skip)]
    pub sso: Option<SsoLogin>,
    /// The default namespace. It is written only if set, because earlier releases reject unknown fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<NamespaceName>,
}

/// The end of a single sign-on, and the choices with which a browser renews it. A job's has no issuer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SsoLogin {
    pub expires_at: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Whether the token is limited to namespaces.
    pub is_scoped: bool,
}

/// An entry of `sign-ins.toml`.
#[derive(Serialize, Deserialize)]
struct SavedSignIn {
    /// The default namespace of a scoped token. That of any other token stays in `contexts.toml`, because an earlier release
    /// that ignored it would act on the objects outside the namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    namespace: Option<NamespaceName>,
    #[serde(flatten)]
    sso: SsoLogin,
}

/// By the hash of the token, so that an entry no longer applies once an earlier release has replaced the token.
type SignIns = BTreeMap<String, SavedSignIn>;

impl Login {
    fn token_hash(&self) -> String {
        HEXLOWER.encode(&Sha256::digest(&self.token)[..16])
    }
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login")
            .field("endpoints", &self.endpoints)
            .finish_non_exhaustive()
    }
}

/// The path of `contexts.toml`, or `None` if the user has no home directory.
pub(crate) fn path(variable: &dyn Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    // A relative path is ignored (XDG Base Directory Specification).
    let whole = |name| {
        variable(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let config = whole("XDG_CONFIG_HOME").or_else(|| whole("HOME").map(|home| home.join(".config")))?;
    Some(config.join("quorate").join("contexts.toml"))
}

impl Contexts {
    /// Reads the file; without one there are none.
    ///
    /// # Errors
    /// A local failure that names the file.
    pub fn read(path: &Path) -> Result<Self, CliError> {
        let refused = |why: String| {
            CliError::local(
                format!("cannot load {}: {why}", path.display()),
                "fix the file, or delete it and run `quorate login` again",
            )
        };
        let text = match fs::File::open(path).and_then(read_text) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(refused(error.to_string())),
        };
        // Only the message: the usual picture of the line might show a token.
        let mut all: Self = toml::from_str(&text).map_err(|error| refused(error.message().to_owned()))?;
        let text = fs::File::open(path.with_file_name(SIGN_INS_FILE)).and_then(read_text);
        let sign_ins: SignIns = toml::from_str(&text.unwrap_or_default()).unwrap_or_default();
        for login in all.contexts.values_mut() {
            if let Some(saved) = sign_ins.get(&login.token_hash()) {
                login.sso = Some(saved.sso.clone());
                login.namespace = login.namespace.take().or_else(|| saved.namespace.clone());
            }
        }
        Ok(all)
    }

    /// Removes and returns the fields that belong in `sign-ins.toml`.
    fn take_sign_ins(&mut self) -> SignIns {
        let entries = self.contexts.values_mut().filter_map(|login| {
            let sso = login.sso.take()?;
            let namespace = login.namespace.take_if(|_| sso.is_scoped);
            Some((login.token_hash(), SavedSignIn { namespace, sso }))
        });
        entries.collect()
    }

    /// Replaces the file.
    ///
    /// # Errors
    /// A local failure that names the file.
    pub fn write(&self, path: &Path) -> Result<(), CliError> {
        let refused = |why: String| {
            CliError::local(
                format!("cannot write {}: {why}", path.display()),
                "nothing was changed",
            )
        };
        let save = |file: &Path, text: Result<String, toml::ser::Error>| {
            let text = text.map_err(|error| refused(error.to_string()))?;
            files::make_dir(path.parent().unwrap_or(Path::new(".")))
                .and_then(|()| files::write(file, text.as_bytes(), Access::Secret))
                .map_err(|error| refused(crate::model::error_chain(&error)))
        };
        // The previous contexts keep their entries, in case the process dies between the two writes.
        let mut sign_ins = Self::read(path).unwrap_or_default().take_sign_ins();
        let mut contexts = self.clone();
        sign_ins.extend(contexts.take_sign_ins());
        if !sign_ins.is_empty() {
            save(&path.with_file_name(SIGN_INS_FILE), toml::to_string(&sign_ins))?;
        }
        save(path, toml::to_string(&contexts))
    }

    /// A context by name.
    ///
    /// # Errors
    /// A usage failure that says which there are.
    pub fn get(&self, name: &str) -> Result<&Login, CliError> {
        self.contexts.get(name).ok_or_else(|| {
            let known: Vec<_> = self.contexts.keys().map(Name::as_str).collect();
            let next = if known.is_empty() {
                "no contexts exist yet; run `quorate login` to create one".to_owned()
            } else {
                format!("available contexts: {}", known.join(", "))
            };
            CliError::usage(format!("there is no context `{name}`"), next)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_file_is_where_the_user_keeps_settings() {
        let at = |variables: &[(&str, &str)]| {
            let variable = |wanted: &str| {
                let found = variables.iter().find(|(name, _)| *name == wanted);
                found.map(|(_, value)| value.into())
            };
            path(&variable).map(|path| path.display().to_string())
        };
        let home = "/home/a/.config/quorate/contexts.toml";
        assert_eq!(at(&[("HOME", "/home/a")]).as_deref(), Some(home));
        assert_eq!(
            at(&[("HOME", "/home/a"), ("XDG_CONFIG_HOME", "")]).as_deref(),
            Some(home)
        );
        let xdg = at(&[("HOME", "/home/a"), ("XDG_CONFIG_HOME", "/cfg")]);
        assert_eq!(xdg.as_deref(), Some("/cfg/quorate/contexts.toml"));
        assert_eq!(at(&[]), None);
    }

    #[test]
    fn contexts_are_kept_for_their_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("quorate/contexts.toml");
        assert_eq!(Contexts::read(&path).unwrap(), Contexts::default());
        let login = Login {
            endpoints: vec!["https://m1.example:7400".into()],
            token: "qat_secret".into(),
            ca: Some("-----BEGIN CERTIFICATE-----\nx\n".into()),
            cluster: Some("4k2c5ysdxnqhe".into()),
            sso: Some(SsoLogin {
                expires_at: Timestamp(1_800_000_000_000),
                port: Some(8250),
                ..SsoLogin::default()
            }),
            namespace: None,
        };
        let name: Name = "prod.eu".parse().unwrap();
        let all = Contexts {
            current: Some(name.clone()),
            contexts: [(name, login)].into(),
        };
        all.write(&path).unwrap();
        assert_eq!(Contexts::read(&path).unwrap(), all);
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(path.parent().unwrap())), (0o600, 0o700));
        assert!(!fs::read_to_string(&path).unwrap().contains("namespace"));
        assert!(all.get("prod.eu").is_ok());
        assert!(!format!("{all:?}").contains("secret"));
        assert!(all.get("staging").is_err());
    }

    #[test]
    fn the_details_of_a_sign_in_are_saved_separately_for_its_token() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("contexts.toml");
        for is_scoped in [false, true] {
            let login = Login {
                endpoints: Vec::new(),
                token: "qat_first".into(),
                ca: None,
                cluster: None,
                sso: Some(SsoLogin {
                    is_scoped,
                    ..SsoLogin::default()
                }),
                namespace: Some("shop".parse().unwrap()),
            };
            let all = Contexts {
                current: None,
                contexts: [("work".parse().unwrap(), login)].into(),
            };
            all.write(&path).unwrap();
            assert_eq!(Contexts::read(&path).unwrap(), all);
            let text = fs::read_to_string(&path).unwrap();
            assert_eq!((text.contains("sso"), text.contains("shop")), (false, !is_scoped));
        }
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, text.replace("qat_first", "qat_second")).unwrap();
        let replaced = Contexts::read(&path).unwrap().get("work").unwrap().clone();
        assert_eq!((replaced.sso, replaced.namespace), (None, None));
    }

    #[test]
    fn a_damaged_file_is_named_and_not_shown() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("contexts.toml");
        fs::write(&path, "[contexts.a]\ntoken = \"qat_secret\nendpoints = []\n").unwrap();
        let failure = format!("{:?}", Contexts::read(&path).unwrap_err());
        assert!(
            failure.contains("contexts.toml") && !failure.contains("qat_"),
            "{failure}"
        );
    }
}
