//! The types of engine responses, with only the fields that Quorate needs, and with states left as strings.
//!
//! Bollard's types have every field, and enumerate every state, type and mode. Engines add new values, and other implementations
//! of the Docker API have their own. With those types, one unknown value would make the whole response unreadable, and with it
//! the engine. Here an unknown value only means that nothing is known about that one container.
//!
//! An empty object takes two bytes on the wire, but a decoded container takes hundreds, so the number of elements in a list or
//! map is limited during decoding.

use std::{collections::BTreeMap, fmt, marker::PhantomData, path::Path};

use serde::{
    Deserialize, Deserializer,
    de::{IgnoredAny, MapAccess, SeqAccess, Visitor},
};

type Texts = BTreeMap<String, String>;

/// Elements of a list or a map that belongs to one container or network: four times the labels that are kept of one.
const MOST: usize = 1_024;

/// Reads a list or a map of at most [`MOST`] elements.
fn few<'de, D, C>(from: D) -> Result<Option<C>, D::Error>
where
    D: Deserializer<'de>,
    Few<C>: Visitor<'de, Value = Option<C>>,
{
    from.deserialize_any(Few(PhantomData))
}

struct Few<C>(PhantomData<C>);

fn full<E: serde::de::Error>() -> E {
    E::custom(format_args!(
        "a list or object in the response has more than {MOST} entries"
    ))
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Few<Vec<T>> {
    type Value = Option<Vec<T>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of at most {MOST} elements")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let mut read = Vec::new();
        while let Some(element) = elements.next_element()? {
            if read.len() == MOST {
                return Err(full());
            }
            read.push(element);
        }
        Ok(Some(read))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Few<BTreeMap<String, T>> {
    type Value = Option<BTreeMap<String, T>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object of at most {MOST} fields")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut read = BTreeMap::new();
        while let Some((key, value)) = fields.next_entry()? {
            if read.len() == MOST {
                return Err(full());
            }
            read.insert(key, value);
        }
        Ok(Some(read))
    }
}

/// What the engine speaks.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Version {
    pub api_version: Option<String>,
}

/// Which engine it is.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Info {
    #[serde(rename = "ID")]
    pub id: Option<String>,
}

/// A container in a list.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Summary {
    pub id: Option<String>,
    #[serde(deserialize_with = "few")]
    pub names: Option<Vec<String>>,
    pub image: Option<String>,
    #[serde(deserialize_with = "few")]
    pub labels: Option<Texts>,
    pub state: Option<String>,
    pub status: Option<String>,
    pub network_settings: Option<NetworkSettings>,
    #[serde(deserialize_with = "few")]
    pub mounts: Option<Vec<Mount>>,
}

/// The networks of a container, by name.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct NetworkSettings {
    #[serde(deserialize_with = "few")]
    pub networks: Option<BTreeMap<String, IgnoredAny>>,
}

/// An inspected container.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Inspection {
    pub id: Option<String>,
    pub name: Option<String>,
    /// The id of its image.
    pub image: Option<String>,
    pub platform: Option<String>,
    pub state: Option<State>,
    pub config: Option<Config>,
    pub host_config: Option<HostConfig>,
    #[serde(deserialize_with = "few")]
    pub mounts: Option<Vec<Mount>>,
    pub network_settings: Option<NetworkSettings>,
    #[serde(rename = "ExecIDs", deserialize_with = "few")]
    pub exec_ids: Option<Vec<String>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct State {
    pub status: Option<String>,
    pub running: Option<bool>,
    pub paused: Option<bool>,
    pub exit_code: Option<i64>,
    pub health: Option<Health>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Health {
    pub status: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Config {
    /// The name of its image.
    pub image: Option<String>,
    pub user: Option<String>,
    #[serde(deserialize_with = "few")]
    pub labels: Option<Texts>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct HostConfig {
    pub readonly_rootfs: Option<bool>,
    #[serde(deserialize_with = "few")]
    pub tmpfs: Option<Texts>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Mount {
    #[serde(rename = "Type")]
    pub kind: Option<String>,
    pub name: Option<String>,
    pub source: Option<String>,
    pub destination: Option<String>,
    #[serde(rename = "RW")]
    pub writable: Option<bool>,
}

impl Mount {
    /// Whether a path of the engine's machine can be written to through it, as far as is known.
    pub(super) fn writes_to(&self, path: &Path) -> bool {
        let source = self.source.as_deref().filter(|source| !source.is_empty());
        self.writable != Some(false) && source.is_some_and(|source| path.starts_with(source))
    }
}

/// What is at a path in a container.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct FileStat {
    /// Its kind and who may use it, as Go writes them.
    pub mode: u32,
}

/// A network.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Network {
    pub id: Option<String>,
    pub name: Option<String>,
    pub driver: Option<String>,
    pub scope: Option<String>,
    pub internal: Option<bool>,
    #[serde(deserialize_with = "few")]
    pub options: Option<Texts>,
    #[serde(deserialize_with = "few")]
    pub labels: Option<Texts>,
}

/// An image.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Image {
    pub architecture: Option<String>,
    pub id: Option<String>,
    #[serde(deserialize_with = "few")]
    pub repo_digests: Option<Vec<String>>,
    #[serde(deserialize_with = "few")]
    pub repo_tags: Option<Vec<String>>,
    pub config: Option<ImageConfig>,
    /// The time of its build, in RFC 3339. A list has a number instead, which is ignored.
    #[serde(deserialize_with = "text")]
    pub created: Option<String>,
    pub identity: Option<Identity>,
}

fn text<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let raw = Box::<serde_json::value::RawValue>::deserialize(from)?;
    Ok(serde_json::from_str(raw.get()).ok())
}

/// The origin of an image: <https://docs.docker.com/reference/api/engine/version/v1.57/schemas/Identity/>.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Identity {
    #[serde(deserialize_with = "few")]
    pub build: Option<Vec<IgnoredAny>>,
    #[serde(deserialize_with = "few")]
    pub pull: Option<Vec<PullIdentity>>,
}

/// A repository that an image was pulled from or pushed to.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct PullIdentity {
    pub repository: String,
}

/// The default command, the volumes and the working directory of an image.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ImageConfig {
    #[serde(deserialize_with = "few")]
    pub entrypoint: Option<Vec<String>>,
    #[serde(deserialize_with = "few")]
    pub cmd: Option<Vec<String>>,
    /// Its keys are the paths of `VOLUME`.
    pub volumes: Option<std::collections::BTreeMap<String, serde::de::IgnoredAny>>,
    pub working_dir: Option<String>,
}

/// Something happened.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Event {
    #[serde(rename = "Type")]
    pub kind: Option<String>,
    pub action: Option<String>,
    pub actor: Option<Actor>,
}

/// To what it happened.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Actor {
    #[serde(rename = "ID")]
    pub id: Option<String>,
    #[serde(deserialize_with = "few")]
    pub attributes: Option<Texts>,
}
