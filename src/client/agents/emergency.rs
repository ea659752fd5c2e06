//! Client methods for emergency stops.

use reqwest::Method;

use crate::{
    Client, ClientError, Page,
    request::send::Outgoing,
    resources::at,
    types::{
        EmergencyResumed, EmergencyStopPreview, EmergencyStopRequest, EmergencyStopStatus, EmergencyStopView,
        EmergencyStopped, List,
    },
};

const STOPS: &str = "/api/v1/emergency-stops";

impl Client {
    /// Pauses all agents that match. [`Self::emergency_stop`] shows when their processes have stopped.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn create_emergency_stop(
        &self,
        asked: &EmergencyStopRequest,
    ) -> Result<EmergencyStopped, ClientError> {
        self.json(Outgoing::write(Method::POST, STOPS).json(asked)?).await
    }

    /// Counts and names the agents that an emergency stop would cover, without changing anything.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn preview_emergency_stop(
        &self,
        asked: &EmergencyStopRequest,
    ) -> Result<EmergencyStopPreview, ClientError> {
        let request = Outgoing::write(Method::POST, STOPS).json(asked)?;
        self.json(request.query("dry_run", Some(true))).await
    }

    /// Lists the active emergency stops, newest first. With `resumed`, the list includes the last resumed ones.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn emergency_stops(
        &self,
        resumed: bool,
        page: &Page,
    ) -> Result<List<EmergencyStopView>, ClientError> {
        let request = Outgoing::read(STOPS).query("resumed", resumed.then_some(true));
        self.json(page.on(request)).await
    }

    /// Returns an emergency stop and its progress.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn emergency_stop(&self, id: &str) -> Result<EmergencyStopStatus, ClientError> {
        self.json(Outgoing::read(at("emergency-stops", id))).await
    }

    /// Resumes the agents that an emergency stop paused.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn resume_emergency_stop(&self, id: &str) -> Result<EmergencyResumed, ClientError> {
        let path = format!("{}/resume", at("emergency-stops", id));
        self.json(Outgoing::write(Method::POST, path)).await
    }
}
