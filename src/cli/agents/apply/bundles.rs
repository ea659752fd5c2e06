//! Applies a spec file to an agent whose code `quorate deploy` uploaded.
//!
//! A file does not normally name bundles, and removing them would leave the agent without its program.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    model::{CheckpointPolicy, HostInfo},
    project::drafts::{DEPLOYMENT_LABEL, FINGERPRINT_LABEL, RELEASE_INPUT_LABEL, SOURCE_LABEL},
};

/// Copies an agent's bundles or uploaded image to its new spec, with the constraints on the platform that its dependencies were built for.
pub(super) fn keep_bundles(current: &Value, wanted: &mut Value) {
    if current.get("image_upload").is_some() && wanted.get("image").is_none() {
        for field in ["image", "image_digest", "image_upload"] {
            wanted[field] = current[field].clone();
        }
    }
    let Some(bundles) = current.get("bundles") else {
        return;
    };
    wanted["bundles"] = bundles.clone();
    // Kept files are in the state directory.
    if bundles["kept_files"][0].is_string() && current["checkpoint"]["directory"] == true {
        if wanted["checkpoint"].is_null() {
            wanted["checkpoint"] = json!(CheckpointPolicy::unspecified());
        }
        wanted["checkpoint"]["directory"] = true.into();
    }
    for label in [
        SOURCE_LABEL,
        DEPLOYMENT_LABEL,
        FINGERPRINT_LABEL,
        RELEASE_INPUT_LABEL,
    ] {
        if let Some(value) = current["labels"].get(label) {
            wanted["labels"][label] = value.clone();
        }
    }
    if bundles["dependencies"].is_null() {
        return;
    }
    let (before, mut after) = (terms(&current["constraints"]), terms(&wanted["constraints"]));
    for term in &before {
        if HostInfo::decides(term) && !term.starts_with("capability/") && !after.contains(term) {
            after.push(term);
        }
    }
    let is_same = BTreeSet::from_iter(&before) == BTreeSet::from_iter(&after);
    let constraints = if is_same {
        current["constraints"].clone()
    } else {
        after.join(",").into()
    };
    wanted["constraints"] = constraints;
}

/// The terms of a selector. A comma inside parentheses separates values, not terms.
fn terms(selector: &Value) -> Vec<&str> {
    let mut is_in_set = false;
    let terms = selector.as_str().unwrap_or_default().split(move |character| {
        is_in_set = character == '(' || (is_in_set && character != ')');
        character == ',' && !is_in_set
    });
    terms.map(str::trim).filter(|term| !term.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_dependencies_keep_their_platform() {
        let current = json!({"bundles": {"code": "c", "dependencies": "d"},
            "constraints": "interpreter/python3>=3.12, zone in (a,b),capability/gpu"});
        for (written, expected) in [
            (
                "zone in (a,b),capability/gpu",
                current["constraints"].as_str().unwrap(),
            ),
            ("zone in (b,c)", "zone in (b,c),interpreter/python3>=3.12"),
            ("", "interpreter/python3>=3.12"),
        ] {
            let mut wanted = json!({"constraints": written});
            keep_bundles(&current, &mut wanted);
            assert_eq!(
                wanted,
                json!({"bundles": current["bundles"], "constraints": expected})
            );
        }
    }
}
