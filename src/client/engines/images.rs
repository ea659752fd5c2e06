//! Client methods that read and set the image policy, and the engines of projects.

use reqwest::Method;

use crate::{
    Client, ClientError, Condition,
    agents::updates::with_unknown,
    model::{ImagePolicy, Name},
    request::send::Outgoing,
    types::{Changed, ImagePolicyView, ProjectList, ProjectMove},
};

const PATH: &str = "/api/v1/image-policy";

impl Client {
    /// Which images agents may name, and where their containers are created.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn image_policy(&self) -> Result<ImagePolicyView, ClientError> {
        self.json(Outgoing::read(PATH)).await
    }

    /// Replaces the image policy.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn set_image_policy(
        &self,
        policy: &ImagePolicy,
        condition: Condition,
    ) -> Result<Changed, ClientError> {
        let original = self.original::<ImagePolicyView>(Outgoing::read(PATH)).await?;
        let policy = with_unknown(serde_json::json!(policy), original.as_ref(), "/policy");
        let request = Outgoing::write(Method::PUT, PATH).json(&policy)?;
        self.json(condition.on(request)).await
    }

    pub async fn projects(&self) -> Result<ProjectList, ClientError> {
        self.json(Outgoing::read("/api/v1/projects")).await
    }

    /// Moves a project to another engine, or forgets its engine.
    pub async fn move_project(&self, project: &Name, engine: Option<Name>) -> Result<Changed, ClientError> {
        let request = Outgoing::write(Method::PUT, format!("/api/v1/projects/{project}/engine"));
        self.json(request.json(&ProjectMove { engine })?).await
    }
}
