//! Which cluster, and as whom.
//!
//! A token is for its own cluster. So what names a cluster counts as a whole, in this order: options (`--endpoint`,
//! `--context`, `--dir`), variables, the current context, a `quorate dev` that happens to be here. A token of the environment
//! is for a cluster that is named there, or one that is named by its endpoints only. It is never sent to what was only found
//! here, which gets its own. An option or a variable that is empty, as scripts and compose files leave them, counts as not
//! given.

mod choice;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use clap::{Args, ValueHint};

use super::contexts::{self, Contexts};
use crate::{
    client::{Client, ClientBuilder},
    model::Name,
    terminal::{error::CliError, input},
};

/// Taken when nothing else is said and it exists.
const DEV_DIR: &str = "quorate-dev";

/// What is read of such a directory.
const ENDPOINTS: &str = "endpoints";
const CA: &str = "ca.pem";
const TOKEN: &str = "admin.token";

/// Where to connect to.
// Variables are read by hand: `clap` takes an empty one for a wrong value.
#[derive(Clone, Default, Args)]
#[command(next_help_heading = "Cluster")]
pub struct Connect {
    /// Manager API address, `https://host:port` (usually port 7400); repeatable or comma-separated, and unreachable managers
    /// are skipped [env: QUORATE_ENDPOINT]
    #[arg(long, global = true, value_delimiter = ',', value_name = "URL")]
    endpoint: Vec<String>,
    /// API token; prefer --token-file, because other users of this machine can see arguments [env: QUORATE_TOKEN]
    #[arg(long, global = true)]
    token: Option<String>,
    /// File that contains the API token, or `-` for standard input [env: QUORATE_TOKEN_FILE]
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    token_file: Option<OsString>,
    /// PEM file with the cluster's CA certificate [env: QUORATE_CA]
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    ca: Option<OsString>,
    /// Context (saved login) to use; see `quorate context ls` [env: QUORATE_CONTEXT] [default: the current context]
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<OsString>,
    /// Data directory of a `quorate dev` cluster [env: QUORATE_DIR] [default: ./quorate-dev, if it exists and no
    /// context is set]
    #[arg(long, global = true, value_hint = ValueHint::DirPath)]
    dir: Option<OsString>,
}

impl std::fmt::Debug for Connect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connect")
            .field("endpoint", &self.endpoint)
            .field("context", &self.context)
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

/// A text, or the file that holds it.
#[derive(Clone)]
enum Text {
    Here(String),
    In(PathBuf),
}

impl Text {
    fn of(text: &OsString) -> Self {
        Self::Here(text.to_string_lossy().into_owned())
    }

    fn in_file(path: OsString) -> Self {
        Self::In(path.into())
    }

    fn read(self, what: &str) -> Result<String, CliError> {
        match self {
            Self::Here(text) => Ok(text),
            Self::In(path) => input::text(&path, what),
        }
    }
}

/// A cluster, and who is asking.
pub(crate) struct Target {
    pub endpoints: Vec<String>,
    /// The CA certificate, PEM.
    pub ca: Option<String>,
    pub token: Option<String>,
    /// What named the cluster, where neither the command line nor the environment did.
    pub found: Option<String>,
    /// The context that it is from.
    pub context: Option<Name>,
}

impl Target {
    /// What a client for it needs.
    ///
    /// # Errors
    /// A usage failure that names what is missing.
    pub fn builder(&self) -> Result<ClientBuilder, CliError> {
        let mut builder = Client::builder().endpoints(self.endpoints.iter().cloned());
        if let Some(token) = &self.token {
            builder = builder.token(token);
        }
        let is_plain = |endpoint: &String| endpoint.starts_with("http://");
        match &self.ca {
            Some(ca) => builder = builder.ca_pem(ca),
            None if self.endpoints.iter().all(is_plain) => {}
            None => {
                return Err(CliError::usage(
                    "TLS requires the cluster's CA certificate, but none was given",
                    "set --ca FILE or QUORATE_CA to `ca.pem` from the cluster's bootstrap directory",
                ));
            }
        }
        Ok(builder)
    }
}

/// What somebody has named, or what was found, with what belongs to it.
#[derive(Default)]
struct Cluster {
    endpoints: Vec<String>,
    ca: Option<Text>,
    token: Option<Text>,
    found: Option<String>,
    context: Option<Name>,
}

/// The options, and what they leave open: the environment, contexts, and the directory that may be here.
struct Given<'a> {
    options: &'a Connect,
    variable: &'a dyn Fn(&str) -> Option<OsString>,
    here: &'a Path,
}

fn given(text: OsString) -> Option<OsString> {
    Some(text).filter(|text| !text.to_string_lossy().trim().is_empty())
}

fn filled<'a>(endpoints: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let texts = endpoints.into_iter().map(str::trim);
    texts.filter(|text| !text.is_empty()).map(str::to_owned).collect()
}

impl Connect {
    /// Which cluster was asked for, and as whom.
    ///
    /// # Errors
    /// A usage failure that names what is missing.
    pub(crate) fn target(&self) -> Result<Target, CliError> {
        let given = self.given();
        let target = given.target()?;
        if let Some(found) = &target.found
            && given.token_variable().is_some()
        {
            eprintln!(
                "note: the API token in the environment is not used, because the cluster comes from {found}"
            );
        }
        Ok(target)
    }

    /// The token that is given as an argument, where `-` stands for standard input, or else by `--token` or `--token-file`.
    pub(crate) fn token_argument(&self, argument: Option<&str>) -> Result<Option<String>, CliError> {
        let text = match (argument, self.given().token_option()?) {
            (Some(_), Some(_)) => {
                return Err(CliError::usage(
                    "a token was given both as an argument and as an option",
                    "use only one of them",
                ));
            }
            (Some("-"), None) => Some(Text::In("-".into())),
            (Some(text), None) => Some(Text::Here(text.to_owned())),
            (None, option) => option,
        };
        text.map(|text| text.read("a token")).transpose()
    }

    pub(crate) fn endpoint_option(&self) -> Vec<String> {
        filled(self.endpoint.iter().map(String::as_str))
    }

    /// These options with a token that has already been read.
    pub(crate) fn with_token(&self, token: Option<String>) -> Self {
        Self {
            token,
            token_file: None,
            ..self.clone()
        }
    }

    /// As [`Self::target`], for a line that is still being typed. It prints no note. Where options name a cluster, its own
    /// token may be yet to come, so the environment's is not sent there.
    pub(crate) fn unfinished_target(&self) -> Result<Target, CliError> {
        let given = self.given();
        let named = given.named_by_options()?.is_some();
        let variable =
            &|name: &str| (given.variable)(name).filter(|_| !(named && name.starts_with("QUORATE_TOKEN")));
        Given { variable, ..given }.target()
    }

    fn given(&self) -> Given<'_> {
        Given {
            options: self,
            variable: &|name| std::env::var_os(name),
            here: Path::new(DEV_DIR),
        }
    }
}

impl Given<'_> {
    fn target(&self) -> Result<Target, CliError> {
        let (token, ca) = (
            self.token_option()?,
            self.option(&self.options.ca).map(Text::in_file),
        );
        let cluster = if let Some(named) = self.named_by_options()? {
            // What stands in the environment belongs to a cluster that is named there. It fills in what else would lack. Beside
            // a CA there the token is for that one's cluster, and not for another's.
            let is_another = ca.is_some() && self.ca_variable().is_some();
            let of_environment = || self.token_variable().filter(|_| !is_another);
            Cluster {
                token: token.or(named.token).or_else(of_environment),
                ca: ca.or(named.ca).or_else(|| self.ca_variable()),
                ..named
            }
        } else if let Some(named) = self.named_by_variables()? {
            Cluster {
                token: token.or_else(|| self.token_variable()).or(named.token),
                ca: ca.or_else(|| self.ca_variable()).or(named.ca),
                ..named
            }
        } else if let Some(current) = self.current_context()? {
            Cluster {
                token: token.or(current.token),
                ca: ca.or(current.ca),
                ..current
            }
        } else if token.is_none() && ca.is_none() {
            self.found_here()?
        } else {
            return Err(CliError::usage(
                "a token or CA certificate was given without a cluster",
                "specify the cluster with --endpoint, --context or --dir",
            ));
        };
        Ok(Target {
            endpoints: cluster.endpoints,
            ca: cluster.ca.map(|ca| ca.read("the CA certificate")).transpose()?,
            token: cluster
                .token
                .map(|token| token.read("an API token"))
                .transpose()?,
            found: cluster.found,
            context: cluster.context,
        })
    }

    fn option(&self, option: &Option<OsString>) -> Option<OsString> {
        option.clone().and_then(given)
    }

    fn variable(&self, name: &str) -> Option<OsString> {
        (self.variable)(name).and_then(given)
    }

    fn token_option(&self) -> Result<Option<Text>, CliError> {
        let token = self.options.token.as_ref().map(OsString::from).and_then(given);
        match (token, self.option(&self.options.token_file)) {
            (Some(_), Some(_)) => Err(CliError::usage(
                "--token and --token-file cannot be used together",
                "use only one of them",
            )),
            (Some(token), None) => Ok(Some(Text::of(&token))),
            (None, file) => Ok(file.map(Text::in_file)),
        }
    }

    fn token_variable(&self) -> Option<Text> {
        let token = self.variable("QUORATE_TOKEN").map(|token| Text::of(&token));
        token.or_else(|| self.variable("QUORATE_TOKEN_FILE").map(Text::in_file))
    }

    fn ca_variable(&self) -> Option<Text> {
        self.variable("QUORATE_CA").map(Text::in_file)
    }

    fn named_by_options(&self) -> Result<Option<Cluster>, CliError> {
        let Connect {
            endpoint,
            context,
            dir,
            ..
        } = self.options;
        let endpoints = filled(endpoint.iter().map(String::as_str));
        self.named(endpoints, self.option(context), self.option(dir))
    }

    fn named_by_variables(&self) -> Result<Option<Cluster>, CliError> {
        let endpoints = self.variable("QUORATE_ENDPOINT").unwrap_or_default();
        let endpoints = filled(endpoints.to_string_lossy().split(','));
        self.named(
            endpoints,
            self.variable("QUORATE_CONTEXT"),
            self.variable("QUORATE_DIR"),
        )
    }

    /// What is named together. Managers that are named beside a context or a directory are others of that cluster.
    fn named(
        &self,
        endpoints: Vec<String>,
        context: Option<OsString>,
        dir: Option<OsString>,
    ) -> Result<Option<Cluster>, CliError> {
        let cluster: Cluster = match (context, dir) {
            (Some(_), Some(_)) => {
                return Err(CliError::usage(
                    "a context (--context, QUORATE_CONTEXT) and a directory (--dir, QUORATE_DIR) cannot be used together",
                    "use only one of them",
                ));
            }
            (Some(name), None) => Cluster::in_context(&self.contexts()?, &name.to_string_lossy())?,
            (None, Some(dir)) => Cluster::in_dir(Path::new(&dir), endpoints.is_empty())?,
            (None, None) if endpoints.is_empty() => return Ok(None),
            (None, None) => Cluster::default(),
        };
        Ok(Some(if endpoints.is_empty() {
            cluster
        } else {
            Cluster { endpoints, ..cluster }
        }))
    }

    fn contexts(&self) -> Result<Contexts, CliError> {
        contexts::path(self.variable).map_or_else(|| Ok(Contexts::default()), |path| Contexts::read(&path))
    }

    fn current_context(&self) -> Result<Option<Cluster>, CliError> {
        let contexts = self.contexts()?;
        let Some(name) = &contexts.current else {
            return Ok(None);
        };
        Ok(Some(Cluster {
            found: Some(format!("the current context, {name}")),
            ..Cluster::in_context(&contexts, name)?
        }))
    }

    /// The directory that happens to be here. Whoever made it chose where its endpoints lead, so that nothing but its own
    /// token is sent there.
    fn found_here(&self) -> Result<Cluster, CliError> {
        if !self.here.is_dir() {
            return Err(CliError::usage(
                "no manager address is configured",
                "log in with `quorate login`, set --endpoint https://host:port or QUORATE_ENDPOINT, set --dir to \
                 the directory of a `quorate dev` cluster, or start a cluster here with `quorate dev`",
            ));
        }
        let mut files = [ENDPOINTS, CA, TOKEN]
            .into_iter()
            .map(|file| self.here.join(file));
        if let Some(link) = files.find(|file| file.is_symlink()) {
            return Err(CliError::usage(
                format!(
                    "{} is a symbolic link, which could be used to steal the token of another cluster",
                    link.display()
                ),
                "specify the cluster with --endpoint, --context or --dir",
            ));
        }
        Ok(Cluster {
            found: Some(format!("{}, found in the working directory", self.here.display())),
            ..Cluster::in_dir(self.here, true)?
        })
    }
}

impl Cluster {
    fn in_context(contexts: &Contexts, name: &str) -> Result<Self, CliError> {
        let login = contexts.get(name)?.clone();
        Ok(Self {
            endpoints: login.endpoints,
            ca: login.ca.map(Text::Here),
            token: Some(Text::Here(login.token)),
            found: None,
            // It is one, as it was found.
            context: name.parse().ok(),
        })
    }

    /// The one of a `quorate dev`; its endpoints are read where no others were named.
    fn in_dir(dir: &Path, with_endpoints: bool) -> Result<Self, CliError> {
        let file = |name| Some(dir.join(name)).filter(|path| path.exists()).map(Text::In);
        let endpoints = if with_endpoints {
            input::text(&dir.join(ENDPOINTS), "the list of managers")?
        } else {
            String::new()
        };
        Ok(Self {
            endpoints: filled(endpoints.split_whitespace()),
            ca: file(CA),
            // Without one, `quorate cluster status` and the like still say clearly that a token is needed.
            token: file(TOKEN),
            found: None,
            context: None,
        })
    }
}

#[cfg(test)]
mod tests;
