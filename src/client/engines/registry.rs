//! Client methods that list, add and remove Docker Engines.

use reqwest::Method;

use crate::{
    Client, ClientError, Condition, Page,
    request::send::Outgoing,
    resources::at,
    types::{Changed, Created, EngineRequest, EngineView, List},
};

impl Client {
    /// The engines by id.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn engines(&self, page: &Page) -> Result<List<EngineView>, ClientError> {
        self.page("engines", page).await
    }

    /// An engine by name or id.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn engine(&self, name: &str) -> Result<EngineView, ClientError> {
        self.json(Outgoing::read(at("engines", name))).await
    }

    /// Adds an engine to watch.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn add_engine(&self, asked: &EngineRequest) -> Result<Created, ClientError> {
        self.json(Outgoing::write(Method::POST, "/api/v1/engines").json(asked)?)
            .await
    }

    /// Stops watching an engine.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn remove_engine(&self, name: &str, condition: Condition) -> Result<Changed, ClientError> {
        let request = Outgoing::write(Method::DELETE, at("engines", name));
        self.json(condition.on(request)).await
    }
}
