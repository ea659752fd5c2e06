//! The cluster's account at the ACME server. It is created for the first order, and stored as a system secret.

use instant_acme::{Account, AccountCredentials, Error, NewAccount};
use serde::{Deserialize, Serialize};
use tracing::info;
use zeroize::Zeroizing;

use super::{order::Issuer, plan::OrderError, transport::Transport};
use crate::{
    command::AcmeStep,
    model::{ACME_ACCOUNT, error_chain},
};

#[derive(Serialize, Deserialize)]
struct StoredAccount {
    directory: String,
    credentials: AccountCredentials,
}

impl Issuer {
    /// The account, unless it has the id `refused`: the server no longer accepts that one, so it is replaced.
    pub(super) async fn account(&self, refused: Option<&str>) -> Result<Account, OrderError> {
        // Concurrent orders wait here, and so share one account.
        let mut known = self.account.lock().await;
        if let Some(account) = known.as_ref().filter(|account| refused != Some(account.id())) {
            return Ok(account.clone());
        }
        let transport = Transport::new(self.settings.acme.ca.clone()).await;
        let builder = Account::builder_with_http(Box::new(transport.map_err(OrderError::transient)?));
        let directory = self.directory().to_owned();
        let stored = self.stored_account()?;
        if let Some(stored) = stored.filter(|stored| stored.directory == directory && refused.is_none()) {
            let account = builder.from_credentials(stored.credentials).await?;
            // `acme.email` may have changed. A failure must not hold up a renewal.
            if let Err(error) = self.set_contact(&account).await {
                tracing::warn!(%error, "cannot set the contact address of the ACME account");
            }
            return Ok(known.insert(account).clone());
        }
        let email = self.contact();
        let contact = Vec::from_iter(email.as_deref());
        let new = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let (account, credentials) = builder.create(&new, directory.clone(), None).await?;
        let text = serde_json::to_vec(&StoredAccount {
            directory,
            credentials,
        });
        let text = Zeroizing::new(text.map_err(|error| OrderError::transient(error.to_string()))?);
        self.record(|| Ok(AcmeStep::SaveAccount(self.seal(ACME_ACCOUNT, &text)?.1)))
            .await?;
        info!(account = account.id(), "created an ACME account");
        Ok(known.insert(account).clone())
    }

    fn contact(&self) -> Option<String> {
        let email = self.settings.acme.email.as_ref()?;
        Some(format!("mailto:{email}"))
    }

    pub(super) async fn set_contact(&self, account: &Account) -> Result<(), Error> {
        let email = self.contact();
        let contact = Vec::from_iter(email.as_deref());
        account.update_contacts(&contact).await
    }

    fn stored_account(&self) -> Result<Option<StoredAccount>, OrderError> {
        let state = self.consensus.objects();
        let Some(secret) = state.system_secret(ACME_ACCOUNT) else {
            return Ok(None);
        };
        let text = self.keyring.unseal(&secret.name, &secret.sealed);
        let text = text.map_err(|error| OrderError::transient(error_chain(&error)))?;
        Ok(serde_json::from_slice(&text).ok())
    }
}
