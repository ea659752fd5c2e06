//! Clusters that somebody has logged in to, each with its own token: `~/.config/quorate/contexts.toml`, for its owner only.
//!
//! A context is a whole: managers, whom to believe that they are those, and the token for them.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::{
    cli::output::error::CliError,
    model::{Name, NamespaceName, Timestamp, text::read_text},
    security::files::{self, Access},
};

/// What the file holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::cli) struct Contexts {
    /// The one that counts where nothing else is said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<Name>,
    #[serde(default)]
    pub contexts: BTreeMap<Name, Login>,
}

/// One cluster, and who its owner is there.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::cli) struct Login {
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sso: Option<SsoLogin>,
    /// The default namespace. It is written only if set, because earlier releases reject unknown fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<NamespaceName>,
}

/// The end of a single sign-on, and the choices with which a browser renews it. A job's has no issuer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::cli) struct SsoLogin {
    pub expires_at: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login")
            .field("endpoints", &self.endpoints)
            .finish_non_exhaustive()
    }
}

/// Where the file is; `None` for who has no home.
pub(in crate::cli) fn path(variable: &dyn Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    // What is no whole path is to be passed over (XDG Base Directory Specification).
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
        toml::from_str(&text).map_err(|error| refused(error.message().to_owned()))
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
        let text = toml::to_string(self).map_err(|error| refused(error.to_string()))?;
        let dir = path.parent().unwrap_or(Path::new("."));
        files::make_dir(dir)
            .and_then(|()| files::write(path, text.as_bytes(), Access::Secret))
            .map_err(|error| refused(crate::model::error_chain(&error)))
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
