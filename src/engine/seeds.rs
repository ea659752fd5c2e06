//! Records whether a volume still needs its seed, in a place that programs cannot change.
//!
//! Before a volume is created, an empty *marker* volume is created with a random label, and the volume gets the same label. The
//! seed is unpacked only while both exist and their labels match. The marker is removed before any container starts with the
//! volume, so an interrupted seeding is repeated and a finished one never is.
//!
//! An engine ignores the labels of a request to create a volume that exists. A former leader that creates the marker again
//! therefore has no effect, and neither does the loss of a marker harm a volume's data.

use std::collections::HashMap;

use bollard::{models::VolumeCreateRequest, query_parameters::RemoveVolumeOptions};
use tokio::sync::Mutex;

use super::{
    connection::{error::CallError, timeouts::Step},
    pools::{PoolEngine, PoolError},
};

/// The label that ties a marker to its volume.
const LABEL: &str = "quorate.seeding";

/// It has a prefix, because a project's own volume can have any suffix.
fn marker_of(volume: &str) -> String {
    format!("quorate-seeding.{volume}")
}

impl PoolEngine {
    /// A volume's labels, or `None` if it does not exist.
    async fn volume_labels(&self, name: &str) -> Result<Option<HashMap<String, String>>, CallError> {
        let step = Step::query("inspecting a volume");
        let call = self.connection.docker.inspect_volume(name);
        match self.connection.call(step, call).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(|volume| Some(volume.labels)),
        }
    }

    async fn seeding_label(&self, name: &str) -> Result<Option<String>, CallError> {
        let labels = self.volume_labels(name).await?;
        Ok(labels.and_then(|mut labels| labels.remove(LABEL)))
    }

    /// Creates the marker of a volume that does not exist yet, and returns the labels to create that volume with.
    pub(super) async fn begin_seeding(
        &self,
        volume: &str,
    ) -> Result<Option<HashMap<String, String>>, CallError> {
        if self.volume_labels(volume).await?.is_some() {
            return Ok(None);
        }
        let token = format!("{:032x}", rand::random::<u128>());
        let request = VolumeCreateRequest {
            name: Some(marker_of(volume)),
            labels: Some(HashMap::from([(LABEL.to_owned(), token)])),
            ..Default::default()
        };
        // An earlier attempt may have left the marker, and then its label is returned.
        let step = Step::change("creating a volume");
        let call = self.connection.docker.create_volume(request);
        let marker = self.connection.call(step, call).await?;
        Ok(Some(marker.labels))
    }

    /// Runs `unpack` if the volume still needs its seed, and then removes the marker. Call it before a container starts with the
    /// volume. `turn` lets one container at a time seed it.
    pub(super) async fn finish_seeding(
        &self,
        volume: &str,
        unpack: impl Future<Output = Result<(), PoolError>>,
        turn: &Mutex<()>,
    ) -> Result<(), PoolError> {
        let marker = marker_of(volume);
        if self.seeding_label(&marker).await?.is_none() {
            return Ok(());
        }
        // Another container may finish the seeding meanwhile, and start to write.
        let _turn = turn.lock().await;
        let label = self.seeding_label(volume).await?;
        let Some(pending) = self.seeding_label(&marker).await? else {
            return Ok(());
        };
        if label == Some(pending) {
            unpack.await?;
        }
        let docker = &self.connection.docker;
        let step = Step::change("removing a volume");
        let call = docker.remove_volume(&marker, None::<RemoveVolumeOptions>);
        match self.connection.call(step, call).await {
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fake::{Answer, FakeEngine};

    const VOLUME: &str = "GET /volumes/data";
    const MARKER: &str = "GET /volumes/quorate-seeding.data";
    const REMOVAL: &str = "DELETE /volumes/quorate-seeding.data";

    fn volume(request: &'static str, token: Option<&str>) -> Answer {
        let labels = token.map(|token| HashMap::from([(LABEL, token)]));
        let body = json!({"Name": "", "Driver": "", "Mountpoint": "", "Labels": labels, "Scope": "local", "Options": null});
        (request, 200, body.to_string().leak())
    }

    async fn engine(answers: &[Answer]) -> (FakeEngine, PoolEngine) {
        let fake = FakeEngine::new(answers).await;
        let engine = PoolEngine::open(&fake.endpoint()).await.unwrap();
        (fake, engine)
    }

    fn has_removed_marker(fake: &FakeEngine) -> bool {
        fake.asked().iter().any(|request| request.starts_with(REMOVAL))
    }

    #[tokio::test]
    async fn only_a_new_volume_gets_the_label_of_a_marker() {
        let marker = volume("POST /volumes/create", Some("earlier"));
        let (_fake, new) = engine(&[marker]).await;
        let labels = new.begin_seeding("data").await.unwrap().unwrap();
        assert_eq!(labels[LABEL], "earlier");

        let (fake, existing) = engine(&[marker, volume(VOLUME, None)]).await;
        assert_eq!(existing.begin_seeding("data").await.unwrap(), None);
        assert!(fake.asked().iter().all(|request| !request.starts_with("POST")));
    }

    #[tokio::test]
    async fn a_volume_is_seeded_only_while_it_has_its_own_marker() {
        for (label, marker, expected) in [
            (Some("a"), Some("a"), true),
            (Some("a"), None, false),
            // A former leader has created the marker again.
            (Some("a"), Some("b"), false),
            // The volume was restored by hand, or created without a seed.
            (None, Some("a"), false),
            (None, None, false),
        ] {
            let mut answers = vec![volume(VOLUME, label), (REMOVAL, 204, "")];
            answers.extend(marker.map(|token| volume(MARKER, Some(token))));
            let (fake, engine) = engine(&answers).await;
            let (mut is_seeded, turn) = (false, Mutex::new(()));
            let unpack = async {
                is_seeded = true;
                Ok(())
            };
            engine.finish_seeding("data", unpack, &turn).await.unwrap();
            assert_eq!(is_seeded, expected, "{label:?} {marker:?}");
            assert_eq!(has_removed_marker(&fake), marker.is_some());
        }
    }

    #[tokio::test]
    async fn no_container_starts_until_the_seed_is_whole_and_the_marker_is_gone() {
        let refusal = (REMOVAL, 500, r#"{"message":"no"}"#);
        let (fake, engine) = engine(&[volume(VOLUME, Some("a")), volume(MARKER, Some("a")), refusal]).await;
        let turn = Mutex::new(());
        let interrupted = async { Err(PoolError::Full) };
        assert!(engine.finish_seeding("data", interrupted, &turn).await.is_err());
        assert!(!has_removed_marker(&fake));
        assert!(
            engine
                .finish_seeding("data", async { Ok(()) }, &turn)
                .await
                .is_err()
        );
    }
}
