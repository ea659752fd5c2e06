//! Reads spec files and environment files, and merges their fields into a spec.

pub(crate) mod documents;
pub(crate) mod env_file;
pub(crate) mod forms;
pub(crate) mod overrides;
pub(crate) mod settings;
pub(crate) mod unset;
pub(crate) mod variables;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use self::{
    overrides::{Inputs, with_overrides},
    settings::Settings,
    unset::Unset,
    variables::Variables,
};
use crate::{
    model::{AgentSpec, Name, text::escaped, unknown_field, unknown_variant},
    prefix::Prefix,
    project::credentials::env::SecretEnv,
    terminal::error::CliError,
};

/// Fields of a spec, as merge patches (RFC 7386) in their order.
pub(crate) struct Fields {
    pub patches: Vec<Value>,
    /// How many of them come from a file. The others come from flags.
    documents: usize,
    /// The flags that the agent remembers besides those in `patches`.
    pub options: BTreeMap<String, String>,
    /// The settings that an update removes.
    pub unset: Unset,
    /// The variables that come from environment files.
    pub secret_env: SecretEnv,
    /// Where they come from, for errors.
    source: String,
    /// Shown if the fields are used as a whole spec. In an update, a null removes a variable on purpose.
    warnings: Vec<String>,
    /// The prefix that has been added to the names in `patches`.
    prefix: Prefix,
}

impl Fields {
    /// The fields of one document, in any form that [`forms`] accepts.
    pub fn of(mut document: Value, source: String) -> Result<Self, CliError> {
        forms::normalize(&mut document).map_err(|why| not_a_spec(&source, &why))?;
        Ok(Self::normalized(document, source))
    }

    /// As [`Self::of`], with variables substituted.
    pub(crate) fn interpolated(
        mut document: Value,
        source: String,
        variables: &mut Variables,
    ) -> Result<Self, CliError> {
        forms::normalize_with(&mut document, variables).map_err(|why| not_a_spec(&source, &why))?;
        Ok(Self::normalized(document, source))
    }

    /// The fields of a Compose service, with the normalized ones of its `x-quorate` on top.
    pub fn translated(service: Value, extension: Value, source: String) -> Result<Self, CliError> {
        let mut fields = Self::of(service, source)?;
        fields.patches.push(extension);
        fields.documents += 1;
        Ok(fields)
    }

    fn normalized(document: Value, source: String) -> Self {
        Self {
            warnings: forms::warnings(&document),
            patches: vec![document],
            documents: 1,
            options: BTreeMap::new(),
            unset: Unset::default(),
            secret_env: SecretEnv::default(),
            source,
            prefix: Prefix::default(),
        }
    }

    /// Adds a namespace's prefix to the names in these fields.
    pub(crate) fn prefixed(mut self, prefix: &Prefix) -> Self {
        prefix.add_to_patches(&mut self.patches);
        self.prefix = prefix.clone();
        self
    }

    /// Puts a document under the others.
    pub(crate) fn inherit(&mut self, document: Value) {
        self.patches.insert(0, document);
        self.documents += 1;
    }

    /// The name that these fields give the agent.
    pub(crate) fn name(&self) -> Option<&str> {
        self.patches
            .iter()
            .rev()
            .find_map(|patch| patch.get("name"))?
            .as_str()
    }

    /// Lays the overrides of the agent's `current` spec between the file and the flags. Returns what the command was given.
    pub(crate) fn merge_overrides(&mut self, current: Option<&AgentSpec>, unset: &Unset) -> Inputs {
        let (documents, flags) = self.patches.split_at(self.documents);
        let mut inputs = Inputs {
            file: settings::patched(&json!({}), documents),
            flags: flags.to_vec(),
            options: self.options.clone(),
            unset: unset.clone(),
            secret_env: self.secret_env.clone(),
            merged: Settings::new(),
        };
        inputs.merged = inputs.earlier(current);
        let place = self.documents..self.documents;
        self.patches.splice(place, settings::patches(&inputs.merged));
        self.source = with_overrides(&self.source, &inputs.merged);
        inputs
    }

    /// Fails if an update cannot remove one of its settings from the `current` spec.
    pub(crate) fn check_unset(&self, current: &AgentSpec) -> Result<(), CliError> {
        let given = settings::flatten(&settings::patched(&json!({}), &self.patches));
        self.unset.check(current, &given, &Settings::new())
    }

    /// The spec of these fields alone. It gets the name if they have none.
    pub fn named(&self, name: Option<Name>) -> Result<AgentSpec, CliError> {
        self.warn();
        let name = name.map(|name| self.prefix.full_name(&name)).transpose()?;
        let mut defaults = name.map_or_else(|| json!({}), |name| json!({"name": name}));
        self.prefix.record_in(&mut defaults);
        self.spec(defaults)
    }

    pub(crate) fn warn(&self) {
        for warning in &self.warnings {
            eprintln!("warning: {}", escaped(&format!("{}: {warning}", self.source)));
        }
    }

    /// A spec with these fields changed. `sent` is the same spec as the manager sent it.
    pub fn over(&self, spec: &AgentSpec, sent: &Value) -> Result<Value, CliError> {
        let known = without_record(json!(spec));
        if known == *sent {
            return Ok(json!(self.spec(known)?));
        }
        // The fields must be known ones, but only the newer manager can check the whole spec.
        self.unchecked(known)?;
        Ok(self.patched(sent.clone()))
    }

    fn patched(&self, mut whole: Value) -> Value {
        let removals = self.unset.removals(&whole);
        for patch in removals.iter().chain(&self.patches) {
            merge(&mut whole, patch);
        }
        // A file may be a copy of an agent's spec, with a record that is out of date.
        without_record(whole)
    }

    fn unchecked(&self, whole: Value) -> Result<AgentSpec, CliError> {
        serde_path_to_error::deserialize(self.patched(whole))
            .map_err(|why| not_a_spec(&self.source, &why.to_string()))
    }

    /// The spec that results from applying these fields to `whole`.
    pub(crate) fn spec(&self, whole: Value) -> Result<AgentSpec, CliError> {
        let spec = self.unchecked(whole)?;
        spec.check()
            .map_err(|why| not_a_spec(&self.source, &why.to_string()))?;
        Ok(spec)
    }
}

/// Whether a document lists `agents`, or `configs` with their values, in place of being an agent's spec.
pub(crate) fn is_collection(document: &Value) -> bool {
    let has_value = document.pointer("/configs/0/value").is_some();
    document.get("name").is_none() && (document.get("agents").is_some() || has_value)
}

/// A spec without the record of its last deployment.
pub(crate) fn without_record(mut spec: Value) -> Value {
    if let Some(fields) = spec.as_object_mut() {
        fields.remove("last_deploy");
    }
    spec
}

/// Applies a merge patch, which may also add an entry to a list or remove one.
pub(crate) fn merge(whole: &mut Value, patch: &Value) {
    if settings::edit_list(whole, patch) {
        return;
    }
    let Value::Object(patch) = patch else {
        return patch.clone_into(whole);
    };
    let mut fields = whole.as_object_mut().map(std::mem::take).unwrap_or_default();
    for (field, value) in patch {
        if value.is_null() {
            fields.remove(field);
        } else {
            merge(fields.entry(field).or_insert(Value::Null), value);
        }
    }
    *whole = fields.into();
}

pub(crate) fn not_a_spec(source: &str, why: &str) -> CliError {
    let next = match unknown_field(why).or_else(|| unknown_variant(why)) {
        Some((_, Some(near))) => format!("did you mean `{near}`?"),
        _ => "fix the spec; only a name and a command (after `--`) or an image are required".to_owned(),
    };
    CliError::usage(
        format!("{source} is not a valid agent spec: {}", why.trim_end()),
        next,
    )
}
